//! Tests of the translation. `tests/system/test_drop_in.py` runs the server.

use std::ffi::OsString;
use std::path::Path;

use super::command_line::CommandLine;
use super::translate::{Translation, translate};
use super::variables::Variables;

const FILES: [(&str, &str); 4] = [
    ("/run/secrets/secret_key", "from-a-secret\r\n"),
    ("/run/secrets/kms_master_key", "name:key"),
    ("/srv/.minio/certs/public.crt", ""),
    ("/env", "# A comment\r\n\r\nexport MINIO_VOLUMES=\"/mnt\"\r\nMINIO_ROOT_PASSWORD='a=b c#d,e'\r\n"),
];

/// Translates `NAME=VALUE… minio ARGUMENT…`.
fn translated(command: &str) -> anyhow::Result<Translation> {
    let read =
        |path: &Path| Ok(FILES.iter().find(|file| path == Path::new(file.0)).map(|file| file.1.to_owned()));
    let words = command.split(' ');
    let assignments = words.clone().map_while(|word| word.split_once('='));
    let variables = Variables::load(assignments.map(|(name, value)| (name.into(), value.into())), &read)?;
    let command_line =
        CommandLine::from_words(words.skip_while(|word| *word != "minio").map(OsString::from))?;
    translate(&command_line, variables, &read)
}

#[test]
fn addresses_and_certificates_become_flags() {
    for (command, flags) in [
        ("minio server /data", "--s3=:9000 --http=:9001"),
        ("minio --quiet server -address :1 /data --console-address=:2", "--s3=:1 --http=:2"),
        ("minio server /data --address [::1]:9000", "--s3=[::1]:9000 --http=[::1]:9001"),
        ("MINIO_ADDRESS=:9001 minio server /data", "--s3=:9001 --http=:0"),
        ("MINIO_ADDRESS=:1 MINIO_CONSOLE_ADDRESS=:2 minio server /data --address :3", "--s3=:3 --http=:2"),
        ("MINIO_BROWSER=Off minio server /data --console-address :2", "--s3=:9000 --http=127.0.0.1:2"),
        ("HOME=/srv minio server -S /empty /data --json", "--s3=:9000 --http=:9001 --log-format=json"),
        (
            "HOME=/srv minio server /data",
            "--s3=:9000 --http=:9001 --tls-cert=/srv/.minio/certs/public.crt --tls-key=/srv/.minio/certs/private.key",
        ),
    ] {
        assert_eq!(
            translated(command).unwrap().flags.join(" "),
            format!("--s3-anonymous {flags}"),
            "{command}"
        );
    }
}

#[test]
fn root_credentials_come_from_files_then_variables() {
    let old = "MINIO_ACCESS_KEY=old MINIO_SECRET_KEY=old-secret";
    let both = format!("{old} MINIO_ROOT_USER=new MINIO_ROOT_PASSWORD=new-secret");
    for (variables, expected) in [
        ("MINIO_ROOT_USER= MINIO_ROOT_USER_FILE=access_key", ""),
        (old, "old old-secret"),
        (&both, "new new-secret"),
        (&format!("{both} MINIO_ROOT_PASSWORD_FILE=secret_key"), "new from-a-secret"),
        (&format!("{both} MINIO_CONFIG_ENV_FILE=/env"), "new a=b c#d,e"),
    ] {
        let root = translated(&format!("{variables} minio server /data")).unwrap().settings.root;
        assert_eq!(root.map(|root| format!("{} {}", root.id, root.secret)).unwrap_or_default(), expected);
    }
}

#[test]
fn volumes_variable_overrides_the_command_line() {
    let translation =
        translated("MINIO_ROOT_USER=ann MINIO_CONFIG_ENV_FILE=/env minio server /data").unwrap();
    assert_eq!(translation.directory, Path::new("/mnt"));
}

#[test]
fn harmless_variables_are_reported() {
    let command = "PATH=/bin MINIO_KMS_AUTO_ENCRYPTION=off MINIO_POLICY_NAME=app minio server /data";
    let ignored = translated(command).unwrap().settings.ignored_variables;
    assert_eq!(ignored, ["MINIO_KMS_AUTO_ENCRYPTION", "MINIO_POLICY_NAME"]);
}

#[test]
fn refusals_name_the_setting_but_no_secret() {
    for (command, cause) in [
        ("minio gateway s3", "gateway"),
        ("minio server", "directory is missing"),
        ("minio server /a /b", "several drives"),
        ("minio server /data{1...4}", "several drives"),
        ("minio server /data --sftp address=:22", "--sftp"),
        ("minio server /data --address 9000", "not an address"),
        ("MINIO_ROOT_PASSWORD=hunter2hunter2 minio server /data", "set both"),
        ("MINIO_ROOT_USER=ann MINIO_ROOT_PASSWORD=hunter2 minio server /data", "at least 8"),
        ("MINIO_ROOT_PASSWORD_FILE=hunter2 minio server /data", "does not exist"),
        ("MINIO_CONFIG_ENV_FILE=/missing minio server /data", "does not exist"),
        ("MINIO_KMS_SECRET_KEY=name:hunter2 minio server /data", "keys.md"),
        ("MINIO_KMS_SECRET_KEY_FILE=kms_master_key minio server /data", "keys.md"),
        ("MINIO_API_ROOT_ACCESS=off minio server /data", "hay key disable"),
        ("MINIO_NOTIFY_KAFKA_ENABLE_ONE=on minio server /data", "hay webhook"),
    ] {
        let error = format!("{:#}", translated(command).unwrap_err());
        assert!(error.contains(cause) && !error.contains("hunter2"), "{command}: {error}");
    }
}
