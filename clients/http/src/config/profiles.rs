//! Named profiles in the user's configuration directory.
//!
//! `profiles/NAME.toml` is a credentials file, and `current` holds the name of the profile that applies when
//! none is named.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use hay_api::SsoToken;
use hay_common::disk::{RealDisk, atomic_publish};
use hay_common::text_file;
use serde::{Deserialize, Serialize};

use super::{
    CREDENTIALS_BYTES_MAX, ConfigError, CredentialsFile, Target, Token, are_all_in, read_credentials,
};
use crate::limits::PROFILE_NAME_BYTES_MAX;

/// The current profile until another is chosen.
const DEFAULT_NAME: &str = "default";

/// The directory with a user's profiles. It is created by the first write.
#[derive(Debug, Clone)]
pub struct Profiles {
    dir: PathBuf,
}

/// The settings of a profile, without its token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Profile {
    /// One or more URLs, separated by commas.
    pub server: String,
    /// PEM certificates that are trusted in addition to the system's.
    pub ca_file: Option<PathBuf>,
    /// More such certificates, from the profile itself.
    pub ca_certificates: Option<String>,
}

/// A token from single sign-on, with the means to renew it.
#[derive(Clone)]
pub struct SignIn {
    /// The bearer token.
    pub token: Token,
    pub(crate) renewal: Renewal,
}

/// The times are in Unix milliseconds, by this machine's clock.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Renewal {
    pub(crate) subject: String,
    pub(crate) ticket: Option<String>,
    pub(crate) due_ms: u64,
    pub(crate) expires_ms: u64,
}

impl SignIn {
    /// Takes a token that has just been issued. Its renewal is due after half its lifetime.
    pub fn new(issued: SsoToken, now_ms: u64) -> Self {
        let SsoToken { token, subject, expires_in, ticket } = issued;
        let expires_ms = now_ms.saturating_add(expires_in.saturating_mul(1_000));
        let renewal = Renewal { subject, ticket, due_ms: now_ms.midpoint(expires_ms), expires_ms };
        Self { token: Token::new(&token), renewal }
    }
}

impl Profiles {
    /// Locates `$XDG_CONFIG_HOME/hay`, or else `$HOME/.config/hay`. Relative paths are ignored.
    pub fn locate(variable: impl Fn(&str) -> Option<OsString>) -> Option<Self> {
        let absolute = |name| variable(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let base = absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")))?;
        Some(Self { dir: base.join("hay") })
    }

    /// The file of a profile, which need not exist.
    ///
    /// # Errors
    /// Fails for an invalid name, so the path is always inside the directory.
    pub fn path(&self, name: &str) -> Result<PathBuf, ConfigError> {
        match is_valid_name(name) {
            true => Ok(self.dir.join("profiles").join(format!("{name}.toml"))),
            false => Err(ConfigError::BadProfileName),
        }
    }

    /// The name of the current profile. It stays when that profile is removed, so that commands do not silently
    /// go to another server.
    pub fn current(&self) -> Result<String, ConfigError> {
        let path = self.dir.join("current");
        let source = match text_file::read_path(&path, CREDENTIALS_BYTES_MAX) {
            Ok(text) if is_valid_name(text.trim()) => return Ok(text.trim().to_owned()),
            Ok(_) => io::Error::other("line 1 is not a profile name; run `hay profile use NAME`"),
            // A service account's home directory may be missing, or belong to another user.
            Err(error) if error.kind() == ErrorKind::NotFound || !path.exists() => {
                return Ok(DEFAULT_NAME.to_owned());
            }
            Err(error) => error,
        };
        Err(ConfigError::ProfileIo { action: "read", path, source })
    }

    /// Makes an existing profile the current one.
    pub fn set_current(&self, name: &str) -> Result<(), ConfigError> {
        self.get(name)?;
        write(&self.dir.join("current"), &format!("{name}\n"))
    }

    /// The names of all profiles, sorted.
    pub fn names(&self) -> Result<Vec<String>, ConfigError> {
        let path = self.dir.join("profiles");
        let entries = match std::fs::read_dir(&path).and_then(Iterator::collect::<io::Result<Vec<_>>>) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            entries => entries.map_err(|source| ConfigError::ProfileIo { action: "list", path, source })?,
        };
        let name =
            |entry: &std::fs::DirEntry| Some(entry.file_name().to_str()?.strip_suffix(".toml")?.to_owned());
        let mut names: Vec<_> = entries.iter().filter_map(name).filter(|name| is_valid_name(name)).collect();
        names.sort();
        Ok(names)
    }

    /// Reads a profile.
    pub fn get(&self, name: &str) -> Result<Profile, ConfigError> {
        self.read(name).map(|file| Profile {
            server: file.server,
            ca_file: file.ca_file,
            ca_certificates: file.ca_certificates,
        })
    }

    pub(super) fn read(&self, name: &str) -> Result<CredentialsFile, ConfigError> {
        let path = self.path(name)?;
        if !path.exists() {
            return Err(ConfigError::NoProfile(name.to_owned()));
        }
        let file = read_credentials(&path)?;
        Ok(CredentialsFile { ca_file: file.ca_file.map(|ca| self.dir.join("profiles").join(ca)), ..file })
    }

    /// Creates or replaces a profile.
    pub fn save(&self, name: &str, target: &Target) -> Result<(), ConfigError> {
        self.store(name, CredentialsFile::of(target))
    }

    /// Like [`Profiles::save`], with the token of `sign_in`.
    pub fn save_sign_in(&self, name: &str, target: &Target, sign_in: &SignIn) -> Result<(), ConfigError> {
        self.store(name, CredentialsFile::of(target).with(sign_in))
    }

    /// Reads a profile's sign-in, if it has one for the servers of `target`.
    pub(crate) fn sign_in(&self, name: &str, target: &Target) -> Result<Option<SignIn>, ConfigError> {
        let file = self.read(name)?;
        let renewal = file.sso.filter(|_| are_all_in(&target.servers.join(","), &file.server));
        Ok(renewal.map(|renewal| SignIn { token: Token::new(&file.token), renewal }))
    }

    /// Saves a renewal, unless the user has signed out or in meanwhile.
    pub(crate) fn replace_sign_in(&self, name: &str, old: &SignIn, new: &SignIn) -> Result<(), ConfigError> {
        let file = self.read(name)?;
        if file.token == old.token.reveal() { self.store(name, file.with(new)) } else { Ok(()) }
    }

    /// Keeps other processes from renewing until the result is dropped. This blocks.
    pub(crate) fn lock(&self) -> Result<File, ConfigError> {
        let path = self.dir.join("renewal.lock");
        let locked = File::create(&path).and_then(|file| file.lock().map(|()| file));
        locked.map_err(|source| ConfigError::ProfileIo { action: "lock", path, source })
    }

    fn store(&self, name: &str, file: CredentialsFile) -> Result<(), ConfigError> {
        let path = self.path(name)?;
        let ca_file = file.ca_file.as_ref().map(std::path::absolute).transpose();
        let text = ca_file.and_then(|ca_file| {
            toml::to_string(&CredentialsFile { ca_file, ..file }).map_err(io::Error::other)
        });
        write(
            &path,
            &text.map_err(|source| ConfigError::ProfileIo { action: "write", path: path.clone(), source })?,
        )
    }

    /// Deletes a profile, even one that cannot be read.
    pub fn remove(&self, name: &str) -> Result<(), ConfigError> {
        let path = self.path(name)?;
        std::fs::remove_file(&path).map_err(|source| match source.kind() {
            ErrorKind::NotFound => ConfigError::NoProfile(name.to_owned()),
            _ => ConfigError::ProfileIo { action: "remove", path, source },
        })
    }
}

impl CredentialsFile {
    fn of(target: &Target) -> Self {
        let (server, token) = (target.servers.join(","), target.token.reveal().to_owned());
        Self {
            server,
            token,
            ca_file: target.ca_file.clone(),
            ca_certificates: target.ca_certificates.clone(),
            sso: None,
        }
    }

    fn with(self, sign_in: &SignIn) -> Self {
        Self { token: sign_in.token.reveal().to_owned(), sso: Some(sign_in.renewal.clone()), ..self }
    }
}

fn is_valid_name(name: &str) -> bool {
    name.len() <= PROFILE_NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
}

/// Replaces a file atomically. It gets mode 0600, and new directories get mode 0700.
fn write(path: &Path, text: &str) -> Result<(), ConfigError> {
    let disk = RealDisk::shared();
    let written = path.parent().map_or(Ok(()), |dir| disk.create_dir_all(dir));
    written
        .and_then(|()| atomic_publish(disk.as_ref(), path, text.as_bytes()))
        .map_err(|source| ConfigError::ProfileIo { action: "write", path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn locate(xdg: &str, home: &str) -> Option<Profiles> {
        Profiles::locate(|name| Some(if name == "HOME" { home } else { xdg }.into()))
    }

    #[test]
    fn only_absolute_directories_are_used() {
        assert_eq!(locate("/x", "/h").unwrap().dir, Path::new("/x/hay"));
        assert_eq!(locate("x", "/h").unwrap().dir, Path::new("/h/.config/hay"));
        assert!(locate("", "").is_none());
    }

    #[test]
    fn names_stay_inside_the_directory() {
        let profiles = locate("/x", "").unwrap();
        assert_eq!(profiles.path("eu-1.b").unwrap(), Path::new("/x/hay/profiles/eu-1.b.toml"));
        for name in ["", "..", "../a", "/a", "a/b", ".a", "a\n", &"a".repeat(PROFILE_NAME_BYTES_MAX + 1)] {
            assert!(matches!(profiles.path(name), Err(ConfigError::BadProfileName)), "{name}");
        }
    }
}
