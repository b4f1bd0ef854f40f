//! The S3 client against a real MinIO. `make test-interop` runs these tests.

use hay_bucket_mock::Minio;

use super::*;

fn connect_minio(minio: &Minio, url: &str, access_key: &str, secret_key: &str) -> Arc<Bucket> {
    let keys = [("AWS_ACCESS_KEY_ID", access_key), ("AWS_SECRET_ACCESS_KEY", secret_key)];
    connect(&config(url, Some(&minio.endpoint())), &keys).unwrap()
}

#[tokio::test]
async fn interop_minio_conforms() {
    let minio = Minio::start();
    let bucket = connect_minio(&minio, "s3://archive/a b/c&d", Minio::ACCESS_KEY, Minio::SECRET_KEY);
    conformance::suite(bucket).await;
}

#[tokio::test]
async fn interop_wrong_credentials_and_a_wrong_bucket_are_explained_without_secrets() {
    let minio = Minio::start();
    let cases = [
        ("s3://archive/hay", Minio::ACCESS_KEY, SECRET_KEY, ["403 SignatureDoesNotMatch", "AWS_SECRET"]),
        ("s3://archive/hay", ACCESS_KEY, Minio::SECRET_KEY, ["403 InvalidAccessKeyId", "AWS_ACCESS"]),
        ("s3://other/hay", Minio::ACCESS_KEY, Minio::SECRET_KEY, ["does not exist", "correct cold.url"]),
    ];
    for (url, access_key, secret_key, [cause, step]) in cases {
        for error in errors_of_all_calls(&connect_minio(&minio, url, access_key, secret_key)).await {
            assert_message(&error, &[url, cause, step], &[Minio::ACCESS_KEY, Minio::SECRET_KEY]);
        }
    }
}

#[tokio::test]
async fn interop_objects_survive_an_outage_of_the_server() {
    let mut minio = Minio::start();
    let bucket = connect_minio(&minio, "s3://archive/hay", Minio::ACCESS_KEY, Minio::SECRET_KEY);
    bucket.put(VOLUME, name(1), parts("kept")).await.unwrap();

    minio.stop();
    for error in errors_of_all_calls(&bucket).await {
        let expected = ["s3://archive/hay", &minio.endpoint(), "check cold.endpoint"];
        assert_message(&error, &expected, &[Minio::ACCESS_KEY, Minio::SECRET_KEY]);
    }

    minio.restart();
    bucket.probe(server()).await.unwrap();
    assert_eq!(bucket.problem(), None);
    assert_eq!(bucket.get(VOLUME, name(1), 0..4).await.unwrap(), "kept");
}
