//! `hay login`, `hay logout` and `hay profile …`.
//!
//! The current profile is the last source of a token, so `hay login` cannot redirect a script. Its token goes only to
//! its own servers, so a mistyped `--server` cannot leak it. Removing it selects no other profile, which would switch
//! stores unnoticed.

use std::io::{self, IsTerminal};
use std::path::Path;

use hay_command::{CommandError, Context, Exit, Output};
use hay_common::text_file;
use hay_http_client::config::{self, ConfigError, Profile, Profiles, Sources, Target, Token};
use hay_http_client::{ApiError, Client};
use serde_json::json;

use crate::flags::{LoginArgs, LogoutArgs, ProfileCommand};
use crate::limits::{LOGOUT_TIMEOUT, TOKEN_INPUT_BYTES_MAX};
use crate::sso;
use crate::support::display::{optional, print, table_of, text};
use crate::support::environment::random;

/// Stands in for the token until the user has signed in or entered one.
const NO_TOKEN: &str = "none-yet";

/// Verifies a token with its server, and saves both as the current profile.
pub async fn login(
    args: LoginArgs,
    sources: Sources,
    connect: impl FnOnce(Target) -> Result<Context, CommandError>,
) -> Result<Exit, CommandError> {
    // The argument is not quoted, because it could be a misplaced token.
    if args.url.as_ref().is_some_and(|url| !url.contains("://")) {
        return Err(CommandError::usage(
            "the argument must be the server's URL, as in `hay login https://files.example`",
        ));
    }
    let (profiles, name) = sources.selected_profile()?;
    let path = profiles.path(&name)?;
    // A profile that cannot be read is replaced.
    let saved = profiles.get(&name).ok();
    let mut target = login_target(&args, &sources, saved.as_ref())?;
    let server = target.servers.join(",");
    match saved {
        Some(saved) if config::overlap(&server, &saved.server) => {
            target.ca_file = target.ca_file.or(saved.ca_file.filter(|file| file.exists()));
            target.ca_certificates = target.ca_certificates.or(saved.ca_certificates);
        }
        // The profile may hold the only copy of its token.
        Some(saved) if !args.force => {
            return Err(CommandError::usage(format!(
                "the profile {name} is saved for {}; choose another name with --profile NAME, or replace it with \
                 --force",
                text(saved.server)
            )));
        }
        _ => {}
    }
    let context = connect(target.clone())?;
    let lacks_token = target.token.reveal() == NO_TOKEN;
    if lacks_token && offers_sso(&context).await? {
        profiles.save_sign_in(&name, &target, &Box::pin(sso::sign_in(&context)).await?)?;
    } else if args.sso {
        let advice = "sign in with a token, or start its gateways with --sso-issuer";
        return Err(CommandError::usage(format!("{} offers no single sign-on; {advice}", text(&server))));
    } else {
        if lacks_token {
            let entered =
                Sources { server: Some(server.clone()), token: Some(ask_for_token()?), ..Sources::default() };
            target.token = config::resolve(&entered, Path::new("."))?.token;
            context.client.set_token(target.token.clone());
        }
        let identity = context.client.whoami().await;
        identity.map_err(|error| CommandError::from(error).about("the token was not saved"))?;
        profiles.save(&name, &target)?;
    }
    profiles.set_current(&name)?;
    match &target.credentials {
        Some(file) => context.out.note(format_args!("hay: read {}", text(file.display()))),
        None => note_local_credentials(&sources, context.out, &name),
    }
    let result = json!({ "profile": name, "server": server, "file": path.to_string_lossy() });
    print(context.out, &result, |_| format!("signed in to {}; saved as the profile {name}", text(&server)))
}

async fn offers_sso(context: &Context) -> Result<bool, ApiError> {
    Ok(context.client.sso_status().await?.issuer.is_some())
}

/// Finds the server and token to save. The token of an existing profile is never reused.
fn login_target(
    args: &LoginArgs,
    sources: &Sources,
    saved: Option<&Profile>,
) -> Result<Target, CommandError> {
    let server = args.url.clone().or_else(|| sources.server.clone());
    let mut sources = Sources { server, profile: None, profiles: None, ..sources.clone() };
    let has_token = sources.token.is_some() || sources.credentials.is_some();
    if args.sso {
        sources.token = Some(Token::new(NO_TOKEN));
        sources.server = sources.server.or_else(|| Some(saved?.server.clone()));
    } else if args.token_stdin {
        sources.token = Some(ask_for_token()?);
    } else if args.url.is_some() && !has_token && !io::stdin().is_terminal() {
        // A piped token takes precedence over the administrator's in `./data`.
        sources.token = piped_token()?;
    }
    match config::resolve(&sources, Path::new(".")) {
        Err(ConfigError::NotConfigured) => {
            let no_server =
                || CommandError::usage("name the server, as in `hay login https://files.example`");
            sources.server = Some(saved.ok_or_else(no_server)?.server.clone());
        }
        Err(ConfigError::NoToken(_) | ConfigError::OtherServer { .. }) => {}
        resolved => return Ok(resolved?),
    }
    if sources.token.is_none() {
        let is_interactive = io::stdin().is_terminal() && io::stderr().is_terminal();
        sources.token = Some(if is_interactive { Token::new(NO_TOKEN) } else { ask_for_token()? });
    }
    Ok(config::resolve(&sources, Path::new("."))?)
}

fn piped_token() -> Result<Option<Token>, CommandError> {
    let input = text_file::read(io::stdin(), TOKEN_INPUT_BYTES_MAX)
        .map_err(|error| CommandError::usage(format!("cannot read the token from stdin: {error}")))?;
    Ok(Some(Token::new(&input)).filter(|token| !token.reveal().is_empty()))
}

fn ask_for_token() -> Result<Token, CommandError> {
    let no_token = || {
        CommandError::usage("no token was given: pipe it to stdin, set HAY_TOKEN, or pass --credentials FILE")
    };
    if !io::stdin().is_terminal() {
        return piped_token()?.ok_or_else(no_token);
    }
    let terminal = console::Term::stderr();
    if !terminal.is_term() {
        return Err(no_token());
    }
    terminal.write_str("Token (hidden): ")?;
    Ok(Token::new(&terminal.read_secure_line()?))
}

/// Removes the named or current profile.
pub async fn logout(args: &LogoutArgs, sources: &Sources, out: Output) -> Result<Exit, CommandError> {
    let (profiles, name) = sources.selected_profile()?;
    remove(profiles, &name, sources, args.dry_run, out).await
}

/// Runs a profile subcommand.
pub async fn profile(command: ProfileCommand, sources: &Sources, out: Output) -> Result<Exit, CommandError> {
    let profiles = sources.profiles.as_ref().ok_or(ConfigError::NoHome)?;
    match command {
        ProfileCommand::List => list(profiles, &sources.selected_profile()?.1, out),
        ProfileCommand::Use { name } => {
            profiles.set_current(&name)?;
            note_local_credentials(sources, out, &name);
            print(out, &json!({ "current": name }), |_| format!("the current profile is {name}"))
        }
        ProfileCommand::Remove { name, dry_run } => remove(profiles, &name, sources, dry_run, out).await,
    }
}

fn list(profiles: &Profiles, current: &str, out: Output) -> Result<Exit, CommandError> {
    let with_server = |name: String| {
        let profile =
            profiles.get(&name).inspect_err(|error| out.note(format_args!("hay: warning: {error}")));
        (name, profile.ok().map(|profile| profile.server))
    };
    let rows: Vec<_> = profiles.names()?.into_iter().map(with_server).collect();
    let documents: Vec<_> = rows
        .iter()
        .map(|(name, server)| json!({ "name": name, "server": server, "current": name == current }))
        .collect();
    print(out, &json!({ "profiles": documents }), |_| match rows.is_empty() {
        true => "no profiles; create one with `hay login`".to_owned(),
        false => table_of(["PROFILE", "SERVER", "CURRENT"], &rows, |(name, server)| {
            [name.clone(), optional(server.as_ref()), if name == current { "yes" } else { "" }.to_owned()]
        }),
    })
}

/// Revokes the profile's sign-in at its issuer. Returns whether that succeeded, or `None` if it has no sign-in.
async fn revoke(profiles: &Profiles, name: &str, sources: &Sources, out: Output) -> Option<bool> {
    let sources = Sources {
        server: None,
        token: None,
        credentials: None,
        profile: Some(name.to_owned()),
        ..sources.clone()
    };
    let client = Client::new(config::resolve(&sources, Path::new(".")).ok()?, random().ok()?).ok()?;
    let cause = match tokio::time::timeout(LOGOUT_TIMEOUT, client.sign_out(profiles, name)).await {
        Ok(Ok(None)) => return None,
        Ok(Ok(Some(result))) if result.revoked => return Some(true),
        Ok(Ok(Some(_))) => "the issuer offers no revocation".to_owned(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "the server did not answer in time".to_owned(),
    };
    out.note(format_args!(
        "hay: warning: the sign-in was not revoked ({}); end it at the issuer",
        text(cause)
    ));
    Some(false)
}

async fn remove(
    profiles: &Profiles,
    name: &str,
    sources: &Sources,
    dry_run: bool,
    out: Output,
) -> Result<Exit, CommandError> {
    if !dry_run {
        let revoked = Box::pin(revoke(profiles, name, sources, out)).await;
        profiles.remove(name)?;
        let (result, end) = match revoked {
            Some(revoked) => (json!({ "removed": name, "revoked": revoked }), "it expires"),
            None => (json!({ "removed": name }), "its key is revoked or it expires"),
        };
        return print(out, &result, |_| {
            format!("removed the profile {name}; its token stays valid until {end}")
        });
    }
    if !profiles.path(name)?.exists() {
        return Err(ConfigError::NoProfile(name.to_owned()).into());
    }
    print(out, &json!({ "dry_run": true, "would_remove": name }), |_| {
        format!("would remove the profile {name}")
    })
}

fn note_local_credentials(sources: &Sources, out: Output, name: &str) {
    let local = sources.local_credentials();
    if local.exists() {
        out.note(format_args!(
            "hay: in this directory, commands use {} unless you add --profile {name}",
            local.display()
        ));
    }
}

/// The sources of `hay wait`. A server that was just started has not written its credentials file yet, and the
/// current profile's server must not be mistaken for it.
pub fn sources_for_wait(sources: Sources, out: Output) -> Sources {
    if sources.profile.is_some() || sources.server.is_some() || sources.credentials.is_some() {
        return sources;
    }
    if let Ok((profiles, name)) = sources.selected_profile()
        && profiles.get(&name).is_ok()
        && !sources.local_credentials().exists()
    {
        out.note(format_args!(
            "hay: waiting for {}; to wait for the saved server, add --profile {name}",
            sources.local_credentials().display()
        ));
    }
    Sources { profiles: None, ..sources }
}
