//! Translates MinIO's command line and variables into the settings of `hay server`.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, bail, ensure};
use hay_cluster_client::filer::s3::S3Code;
use hay_gateway::{AccessKey, InitialBucket};

use super::command_line::CommandLine;
use super::variables::{ReadFile, Variables, is_off};
use crate::limits::{ROOT_PASSWORD_BYTES_MIN, ROOT_USER_BYTES_MIN};
use crate::standalone::DropInSettings;

/// Variables whose value a flag takes unchanged.
const PLAIN_VARIABLES: [(&str, &str); 3] = [
    ("MINIO_DOMAIN", "--s3-domains"),
    ("MINIO_SERVER_URL", "--s3-public-url"),
    // A small tmpfs has less space than the default reserve.
    ("HAY_FREE_SPACE_RESERVE", "--free-space-reserve"),
];

#[derive(Debug)]
pub(super) struct Translation {
    /// MinIO's data directory.
    pub directory: PathBuf,
    /// Flags of `hay server`. They contain no secret.
    pub flags: Vec<String>,
    pub buckets: Vec<InitialBucket>,
    pub settings: DropInSettings,
}

pub(super) fn translate(
    command_line: &CommandLine,
    mut variables: Variables,
    read: ReadFile<'_>,
) -> anyhow::Result<Translation> {
    let directory = single_drive(command_line, &mut variables)?;
    let mut flags = vec!["--s3-anonymous".to_owned()];
    flags.extend(address_flags(command_line, &mut variables)?);
    flags.extend(certificate_flags(command_line, &mut variables, read)?);
    for (name, flag) in PLAIN_VARIABLES {
        flags.extend(variables.take(name).map(|value| format!("{flag}={value}")));
    }
    flags.extend(command_line.json.then(|| "--log-format=json".to_owned()));
    let buckets = InitialBucket::parse_list(&variables.take("MINIO_DEFAULT_BUCKETS").unwrap_or_default())
        .map_err(|failure| anyhow!("MINIO_DEFAULT_BUCKETS: {}", S3Code::of(&failure).1))?;
    let origins = variables.take("MINIO_API_CORS_ALLOW_ORIGIN").unwrap_or_else(|| "*".to_owned());
    let settings = DropInSettings {
        root: root_credentials(&mut variables)?,
        cors_origins: origins.split(',').map(|origin| origin.trim().to_owned()).collect(),
        ignored_variables: variables.into_ignored()?,
    };
    Ok(Translation { directory, flags, buckets, settings })
}

fn single_drive(command_line: &CommandLine, variables: &mut Variables) -> anyhow::Result<PathBuf> {
    // In MinIO, these override the command line.
    let listed =
        ["MINIO_ARGS", "MINIO_VOLUMES", "MINIO_ENDPOINTS"].iter().find_map(|name| variables.take(name));
    let drives: Vec<&str> = match &listed {
        Some(list) => list.split_whitespace().collect(),
        None => command_line.drives.iter().map(String::as_str).collect(),
    };
    match drives.as_slice() {
        [] | [""] => bail!("the data directory is missing; name it, as in `server /data`"),
        [drive] if !drive.contains("...") && !drive.contains("://") => Ok(drive.into()),
        _ => bail!(
            "{:?} names several drives or servers, but the drop-in mode has no redundancy; name one directory, or \
             run `hay server` with --hot-dir or --peers",
            drives.join(" ")
        ),
    }
}

fn address_flags(command_line: &CommandLine, variables: &mut Variables) -> anyhow::Result<[String; 2]> {
    let mut setting = |flag: &Option<String>, name| {
        flag.clone().filter(|address| !address.is_empty()).or_else(|| variables.take(name))
    };
    let s3 = setting(&command_line.address, "MINIO_ADDRESS").unwrap_or_else(|| ":9000".to_owned());
    let console = setting(&command_line.console_address, "MINIO_CONSOLE_ADDRESS");
    let (host, port) = match (&console, split_address(&s3)?) {
        (Some(console), _) => split_address(console)?,
        (None, (host, 9000)) => (host, 9001),
        // Port 9001 may be taken by S3, or by a second server on this host.
        (None, (host, _)) => (host, 0),
    };
    // Without the console, `hay` commands on this machine still need the HTTP API.
    let is_local = variables.take("MINIO_BROWSER").is_some_and(|value| is_off(&value));
    let host = if is_local { "127.0.0.1" } else { host };
    Ok([format!("--s3={s3}"), format!("--http={host}:{port}")])
}

fn split_address(address: &str) -> anyhow::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.with_context(|| format!("{address:?} is not an address; write HOST:PORT or :PORT"))
}

/// MinIO serves HTTPS whenever it finds a certificate.
fn certificate_flags(
    command_line: &CommandLine,
    variables: &mut Variables,
    read: ReadFile<'_>,
) -> anyhow::Result<Vec<String>> {
    let default = variables.take("HOME").map(|home| Path::new(&home).join(".minio/certs"));
    let Some(directory) = command_line.certs_dir.clone().or(default) else { return Ok(Vec::new()) };
    let certificate = directory.join("public.crt");
    if read(&certificate)?.is_none() {
        return Ok(Vec::new());
    }
    let key = directory.join("private.key");
    Ok(vec![format!("--tls-cert={}", certificate.display()), format!("--tls-key={}", key.display())])
}

fn root_credentials(variables: &mut Variables) -> anyhow::Result<Option<AccessKey>> {
    for (user, password) in
        [("MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"), ("MINIO_ACCESS_KEY", "MINIO_SECRET_KEY")]
    {
        let (id, secret) = match (variables.take(user), variables.take(password)) {
            (None, None) => continue,
            (Some(id), Some(secret)) => (id, secret),
            _ => bail!("only one of {user} and {password} is set; set both"),
        };
        // These characters would end the id in a signature's header.
        ensure!(
            id.len() >= ROOT_USER_BYTES_MIN && !id.contains([' ', '/', ',', '=']),
            "{user} needs at least {ROOT_USER_BYTES_MIN} characters, and no space, slash, comma or equals sign"
        );
        ensure!(
            secret.len() >= ROOT_PASSWORD_BYTES_MIN,
            "{password} needs at least {ROOT_PASSWORD_BYTES_MIN} characters"
        );
        return Ok(Some(AccessKey { id, secret }));
    }
    Ok(None)
}
