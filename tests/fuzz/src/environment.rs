//! MinIO's command line and environment file. The input's first line is the command, and the rest is the file.

use std::cell::Cell;
use std::ffi::OsString;

use hay_common::text_file;

use crate::minio_command_line::CommandLine;
use crate::minio_variables::Variables;

pub fn seeds() -> Vec<Vec<u8>> {
    let inputs = [
        "minio server /data -address :9000 --console-address=:9001 -S certs --quiet\n# root\n\
         export MINIO_ROOT_USER=\"admin\"\r\nMINIO_ROOT_PASSWORD='a b'\nMINIO_NOTIFY_WEBHOOK_ENABLE=off",
        "minio server\nMINIO_VOLUMES=/data\nMINIO_ACCESS_KEY_FILE=access_key",
    ];
    inputs.map(Vec::from).into()
}

pub fn check(input: &[u8]) -> bool {
    let Ok(text) = text_file::decode(input) else { return false };
    let Some((command, file)) = text.split_once('\n') else { return false };
    let is_command = CommandLine::from_words(command.split(' ').map(OsString::from)).is_ok();
    let Ok(variables) = load(file) else { return false };
    let is_supported = variables.into_ignored().is_ok();

    // No earlier line may hide a password, or a request for encryption.
    let mut longer = load(&format!("{file}\nMINIO_ROOT_PASSWORD=last\nMINIO_KMS_SECRET_KEY=k")).unwrap();
    assert_eq!(longer.take("MINIO_ROOT_PASSWORD").as_deref(), Some("last"));
    assert!(longer.into_ignored().is_err());
    is_command && is_supported
}

/// No other file exists. This one is read only once, so that it cannot name itself as the file of a password.
fn load(file: &str) -> anyhow::Result<Variables> {
    let unread = Cell::new(Some(file.to_owned()));
    let environment = [("MINIO_CONFIG_ENV_FILE".into(), "/etc/minio.env".into())];
    Variables::load(environment, &|_| Ok(unread.take()))
}
