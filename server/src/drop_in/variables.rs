//! MinIO's environment variables, and the files that supply more of them.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use anyhow::{Context, bail, ensure};

/// Returns a file's text, or `None` if it does not exist.
pub(super) type ReadFile<'a> = &'a dyn Fn(&Path) -> anyhow::Result<Option<String>>;

/// What the translation reads besides MinIO's variables.
const OTHER_NAMES: [&str; 2] = ["HOME", "HAY_FREE_SPACE_RESERVE"];

/// Each variable that names a file, and the variable that the file replaces.
const SECRET_FILES: [(&str, &str); 5] = [
    ("MINIO_ACCESS_KEY_FILE", "MINIO_ROOT_USER"),
    ("MINIO_SECRET_KEY_FILE", "MINIO_ROOT_PASSWORD"),
    ("MINIO_ROOT_USER_FILE", "MINIO_ROOT_USER"),
    ("MINIO_ROOT_PASSWORD_FILE", "MINIO_ROOT_PASSWORD"),
    ("MINIO_KMS_SECRET_KEY_FILE", "MINIO_KMS_SECRET_KEY"),
];

/// The image names these files, as MinIO's does, so they may be missing. Skipping any other could start the server
/// with the default password.
const OPTIONAL_FILES: [&str; 4] = ["access_key", "secret_key", "kms_master_key", "config.env"];

/// The variables that the translation has not used yet. Errors never quote a secret.
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Collects the variables. Files override the environment.
    pub(super) fn load(
        environment: impl IntoIterator<Item = (OsString, OsString)>,
        read: ReadFile<'_>,
    ) -> anyhow::Result<Self> {
        let mut variables = Self(BTreeMap::new());
        for (name, value) in environment {
            if let Some(name) =
                name.to_str().filter(|name| name.starts_with("MINIO_") || OTHER_NAMES.contains(name))
            {
                let value = value.to_str().with_context(|| format!("{name} is not UTF-8; correct it"))?;
                variables.set(name, value);
            }
        }
        variables.read_secret_files(read)?;
        if let Some(path) = variables.take("MINIO_CONFIG_ENV_FILE") {
            match read(Path::new(&path))? {
                Some(text) => variables.assign(&text).context(path)?,
                None => check_optional("MINIO_CONFIG_ENV_FILE", &path)?,
            }
            variables.read_secret_files(read)?;
        }
        Ok(variables)
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.0.remove(name)
    }

    /// Returns the names of the remaining variables.
    ///
    /// # Errors
    /// Fails if the operator would rely on something that does not happen.
    pub(super) fn into_ignored(self) -> anyhow::Result<Vec<String>> {
        for (name, value) in &self.0 {
            if let Some(advice) = replacement(name, value) {
                bail!(
                    "{name} is not supported, and it would be unsafe to ignore it; remove it, and {advice}"
                );
            }
        }
        Ok(self.0.into_keys().collect())
    }

    /// Compose passes an unset variable as an empty one.
    fn set(&mut self, name: &str, value: &str) {
        if !value.trim().is_empty() {
            self.0.insert(name.to_owned(), value.trim().to_owned());
        }
    }

    fn read_secret_files(&mut self, read: ReadFile<'_>) -> anyhow::Result<()> {
        for (name, replaced) in SECRET_FILES {
            let Some(path) = self.take(name) else { continue };
            let text = match read(&Path::new("/run/secrets").join(&path))? {
                Some(text) => Some(text),
                None => read(Path::new(&path))?,
            };
            match text {
                Some(text) if text.trim().is_empty() => bail!("the file of {name} is empty; write its value"),
                Some(text) => self.set(replaced, &text),
                None => check_optional(name, &path)?,
            }
        }
        Ok(())
    }

    /// Applies lines of the form `[export] NAME=VALUE`.
    fn assign(&mut self, text: &str) -> anyhow::Result<()> {
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let assignment = line.trim_start_matches("export").split_once('=');
            let (name, value) =
                assignment.with_context(|| format!("line {number} needs the form NAME=VALUE"))?;
            let unquoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
            self.set(name.trim(), unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value));
        }
        Ok(())
    }
}

fn check_optional(name: &str, path: &str) -> anyhow::Result<()> {
    ensure!(
        OPTIONAL_FILES.contains(&path),
        "the file of {name} does not exist; mount it, or remove the variable"
    );
    Ok(())
}

pub(super) fn is_off(value: &str) -> bool {
    ["off", "false", "f", "0", "disabled"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// What to do instead of a variable that promises protection, or the delivery of events.
fn replacement(name: &str, value: &str) -> Option<&'static str> {
    let words: Vec<&str> = name.strip_prefix("MINIO_")?.split('_').collect();
    Some(match words.as_slice() {
        ["API", "ROOT", "ACCESS"] if is_off(value) => "run `hay key disable default minio-root`",
        _ if is_off(value) => return None,
        ["KMS" | "SSE", ..] => "set up encryption as in docs/operations/keys.md",
        ["IDENTITY", ..] => "set up sign-in as in docs/guides/users.md",
        ["POLICY", "PLUGIN" | "OPA", ..] | ["IAM", "OPA", ..] | ["ETCD", ..] => {
            "grant access with `hay apply`"
        }
        ["AUDIT", _, "ENABLE", ..] => "record requests as in docs/operations/monitoring.md",
        ["NOTIFY", _, "ENABLE", ..] => "deliver events with `hay webhook`",
        ["WORM"] => "use S3 Object Lock",
        ["CERT", "PASSWD"] => "store private.key without a passphrase",
        ["INTERFACE"] => "name the interface's address in --address",
        ["GROUPNAME"] => "set the container's user",
        ["CONFIG"] => "give its settings as flags and variables",
        _ => return None,
    })
}
