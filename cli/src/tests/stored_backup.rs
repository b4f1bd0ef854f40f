//! A backup in the volumes restores the metadata of a stopped server.

use hay_command::Output;
use hay_common::clock::SystemClock;
use hay_common::random::SystemRandom;
use hay_http_client::remote::RemotePath;

use super::in_process::{InProcess, parse_flags};
use crate::flags::{BackupArgs, FindBackupArgs, RestoreArgs};
use crate::{admin, offline};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_is_restored_from_backup_in_volumes() {
    let temp = tempfile::tempdir().unwrap();
    let (dir, backup_dir) = (temp.path().join("data"), temp.path().join("found"));
    let (data, to) = (dir.to_str().unwrap(), backup_dir.to_str().unwrap());
    let [before_backup, after_backup] = ["/kept/", "/later/"].map(|path| RemotePath::parse(path).unwrap());
    let server = InProcess::start(&dir, &[], SystemClock::shared()).await;
    server.client.make_directory(&before_backup).await.unwrap();
    let backup: BackupArgs = parse_flags(&["--into-volumes", "--keep", "1h"]);
    admin::backup::backup(backup, server.context()).await.unwrap();
    server.client.make_directory(&after_backup).await.unwrap();
    server.stop().await;
    std::fs::remove_dir_all(dir.join("filer")).unwrap();

    let (out, random) = (Output::new(true), SystemRandom::shared().unwrap());
    let find: FindBackupArgs = parse_flags(&["--dir", data, "--to", to]);
    offline::find_backup(find, out, random.clone()).await.unwrap();
    let restore: RestoreArgs = parse_flags(&["--from", to, "--dir", data]);
    offline::restore(&restore, out, &random, &SystemClock::shared()).unwrap();
    let server = InProcess::start(&dir, &[], SystemClock::shared()).await;
    server.client.stat(&before_backup).await.unwrap();
    assert!(server.client.stat(&after_backup).await.is_err());
    server.stop().await;
}
