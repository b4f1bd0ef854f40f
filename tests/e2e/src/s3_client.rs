//! S3's main operations, through Apache Arrow's client. The full suite is in `tests/system`, and needs Python.

use futures::TryStreamExt;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode};

use crate::harness::{Pattern, Server, StartOptions, free_address, seed};
use crate::tiers::admin::Admin;

/// Starts a server with the bucket `photos`, and returns the settings of a client for it.
async fn start() -> (Server, AmazonS3Builder) {
    let address = free_address();
    let server =
        Server::start_with(StartOptions { args: vec![format!("--s3={address}")], ..StartOptions::default() });
    server.api().put("photos/", "").await.ok();
    let key = Admin(server.endpoint()).json(&["key", "create", "default", "s3"]);
    let settings = AmazonS3Builder::new()
        .with_endpoint(format!("http://{address}"))
        .with_allow_http(true)
        // This replaces any proxy in the environment.
        .with_proxy_url("http://127.0.0.1:1")
        .with_proxy_excludes(address.ip().to_string())
        .with_bucket_name("photos")
        .with_access_key_id(key["access_key_id"].as_str().unwrap())
        .with_secret_access_key(key["token"].as_str().unwrap());
    (server, settings)
}

async fn keys(client: &AmazonS3) -> Vec<String> {
    client.list(None).map_ok(|object| object.location.to_string()).try_collect().await.unwrap()
}

#[tokio::test]
async fn s3_objects_are_the_files_of_the_native_api() {
    let (server, settings) = start().await;
    let client = settings.build().unwrap();
    let [first, native, copy] = ["a/first one", "native", "b/copy"].map(Path::from);
    client.put(&first, "over S3".into()).await.unwrap();
    assert_eq!(server.api().get("photos/a/first one").await.ok().body, "over S3");
    server.api().put("photos/native", "over HTTP").await.ok();
    client.copy(&native, &copy).await.unwrap();
    assert_eq!(client.get(&copy).await.unwrap().bytes().await.unwrap(), "over HTTP");
    assert_eq!(keys(&client).await, ["a/first one", "b/copy", "native"]);

    let replaced = client.put_opts(&first, "again".into(), PutMode::Create.into()).await;
    assert!(matches!(replaced, Err(Error::AlreadyExists { .. })), "{replaced:?}");
    client.delete(&native).await.unwrap();
    server.api().get("photos/native").await.refused(404, "not_found");
}

#[tokio::test]
async fn s3_multipart_upload_is_visible_only_when_complete() {
    const PART_BYTES: u64 = 5 << 20;
    let (_server, settings) = start().await;
    let client = settings.build().unwrap();
    let key = Path::from("video");
    let content = Pattern::new(seed(), PART_BYTES + 1_000);
    let mut upload = client.put_multipart(&key).await.unwrap();
    for part in content.bytes().chunks(PART_BYTES as usize) {
        upload.put_part(part.to_vec().into()).await.unwrap();
    }
    assert!(keys(&client).await.is_empty());
    upload.complete().await.unwrap();
    assert!(content.matches(&client.get(&key).await.unwrap().bytes().await.unwrap()));
    let across_parts = client.get_range(&key, PART_BYTES - 10..PART_BYTES + 10).await.unwrap();
    assert!(across_parts.len() == 20 && content.matches_at(PART_BYTES - 10, &across_parts));
}

#[tokio::test]
async fn s3_refuses_a_wrong_secret_and_an_unsigned_request() {
    let (server, settings) = start().await;
    server.api().put("photos/private", "secret").await.ok();
    for settings in [settings.clone().with_secret_access_key("wrong"), settings.with_skip_signature(true)] {
        let refusal = settings.build().unwrap().get(&Path::from("private")).await.unwrap_err();
        assert!(matches!(refusal, Error::PermissionDenied { .. }), "{refusal}");
    }
}
