//! Tests the failures that are specific to a `file://` bucket.

use std::fs;

use super::*;
use crate::directory::Directory;
use crate::error::Cause;

fn files_in(dir: &std::path::Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}

#[tokio::test]
async fn missing_directory_is_not_created_and_works_once_it_appears() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("archive");
    let bucket = connect_directory(&root);
    for error in errors_of_all_calls(&bucket).await {
        assert_message(&error, &[root.to_str().unwrap(), "not an existing directory", "mount"], &[]);
    }
    assert!(!root.exists());

    fs::create_dir(&root).unwrap();
    bucket.probe(server()).await.unwrap();
    assert_eq!(bucket.problem(), None);
}

#[tokio::test]
async fn empty_mount_point_is_not_written_to() {
    let dir = tempfile::tempdir().unwrap();
    let (root, unmounted) = (dir.path().join("archive"), dir.path().join("unmounted"));
    fs::create_dir(&root).unwrap();
    let running = connect_directory(&root);
    running.put(VOLUME, name(1), parts("kept")).await.unwrap();

    fs::rename(&root, &unmounted).unwrap();
    fs::create_dir(&root).unwrap();
    let restarted = connect_directory(&root);
    restarted.expect_objects();
    for bucket in [&running, &restarted] {
        for error in errors_of_all_calls(bucket).await {
            assert_message(&error, &[&cluster().to_string(), "unmounted", "mount it"], &[]);
        }
    }
    assert_eq!(files_in(&root), [""; 0]);

    fs::rename(&unmounted, &root).unwrap();
    for bucket in [running, restarted] {
        assert_eq!(bucket.get(VOLUME, name(1), 0..4).await.unwrap(), "kept");
    }
}

#[tokio::test]
async fn upload_does_not_recreate_a_directory_that_is_unmounted_meanwhile() {
    use object_store::ObjectStoreExt;
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("archive");
    fs::create_dir_all(root.join(cluster().to_string())).unwrap();
    let directory = Directory::new(root.clone(), cluster());
    let path = object_store::path::Path::from(format!("{}/folder/object", cluster()));
    let interrupted = async {
        let store = directory.open().await?;
        fs::rename(&root, dir.path().join("unmounted")).unwrap();
        fs::create_dir(&root).unwrap();
        store.put(&path, "data".into()).await.unwrap();
        let concurrent = directory.upload(&path, std::future::ready(Ok(())), |()| false).await;
        assert!(matches!(concurrent, Err(Cause::Unmounted(_))));
        Ok(())
    };
    assert!(matches!(directory.upload(&path, interrupted, |()| true).await, Err(Cause::Unmounted(_))));
    assert_eq!(files_in(&root), [""; 0]);
}

#[tokio::test]
async fn interrupted_uploads_are_hidden_and_deleted_with_their_objects() {
    let dir = tempfile::tempdir().unwrap();
    let bucket = connect_directory(dir.path());
    let folder = dir.path().join(cluster().to_string()).join("00000007");
    bucket.put(VOLUME, name(1), parts("whole")).await.unwrap();
    for leftover in [format!("{}#1", name(1)), format!("{}#12", name(2)), format!("{}#1", name(3))] {
        fs::write(folder.join(leftover), "part").unwrap();
    }
    fs::write(folder.join("notes#1"), "foreign").unwrap();
    assert_eq!(bucket.list(VOLUME).await.unwrap().objects.into_iter().collect::<Vec<_>>(), [(name(1), 5)]);
    assert!(is_missing(&bucket.get(VOLUME, name(2), 0..1).await.unwrap_err()));

    assert_eq!(bucket.delete_where(VOLUME, &|name| name.epoch <= Epoch(2)).await.unwrap(), 1);
    assert_eq!(files_in(&folder), [format!("{}#1", name(3)), "notes#1".to_owned()]);

    fs::remove_file(folder.join("notes#1")).unwrap();
    assert_eq!(bucket.delete_where(VOLUME, &|_| true).await.unwrap(), 0);
    assert!(!folder.exists());
}

#[tokio::test]
async fn probe_deletes_only_its_own_leftovers() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join(cluster().to_string()).join("probe");
    fs::create_dir_all(&folder).unwrap();
    let foreign = format!("{}#1", NodeId::from_random(9));
    for leftover in [&format!("{}#1", server()), &foreign] {
        fs::write(folder.join(leftover), "part").unwrap();
    }
    connect_directory(dir.path()).probe(server()).await.unwrap();
    assert_eq!(files_in(&folder), [foreign]);
}

#[tokio::test]
async fn relative_url_starts_at_the_working_directory() {
    let dir = tempfile::tempdir().unwrap();
    let to_root = "../".repeat(std::env::current_dir().unwrap().components().count() - 1);
    let url = format!("file://./{to_root}{}", dir.path().strip_prefix("/").unwrap().display());
    connect(&config(&url, None), &[]).unwrap().put(VOLUME, name(1), parts("data")).await.unwrap();
    assert_eq!(files_in(dir.path()), [cluster().to_string()]);
}

#[tokio::test]
async fn io_error_names_its_cause() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(cluster().to_string()), "in the way").unwrap();
    let error = connect_directory(dir.path()).put(VOLUME, name(1), parts("data")).await.unwrap_err();
    assert_message(&error, &["Not a directory", "check the file system"], &[]);
}
