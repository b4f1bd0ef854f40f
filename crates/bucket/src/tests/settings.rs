//! Settings and credentials. These tests send no request.

use std::path::PathBuf;

use object_store::aws::AmazonS3ConfigKey;
use object_store::gcp::GoogleConfigKey;

use super::*;
use crate::cloud::{gcs_builder, s3_builder};
use crate::config::{Addressing, CloudLocation, Location};
use crate::profile::parse_profile;

const ENDPOINT: Option<&str> = Some("http://127.0.0.1:9000");

fn location(config: &BucketConfig) -> CloudLocation {
    let Ok(Location::Cloud(location)) = config.parse() else { panic!("{config:?} is no cloud bucket") };
    location
}

#[test]
fn documented_urls_are_valid() {
    for url in ["s3://archive", "s3://archive/", "s3://my.archive-1/a/b/", "gs://my_archive/hay"] {
        config(url, Some("https://store.example:9000/base/")).validate().unwrap();
        assert_eq!(config(url, None).directory(), None);
    }
    for path in ["/mnt/archive", "./archive", "../archive", "/mnt/a@b"] {
        assert_eq!(config(&format!("file://{path}"), None).directory(), Some(PathBuf::from(path)));
    }
}

#[test]
fn invalid_settings_are_named() {
    let long = format!("s3://archive/{}", "x".repeat(600));
    let urls = ["", "/mnt", "ftp://a", "s3://", "s3:///hay", "s3://host:9000/a", "s3://../a", "s3://a/b//c"];
    for url in urls.into_iter().chain(["s3://a/../b", "s3://a/b\n", "file://", "file://host/a", &long]) {
        assert_message(&config(url, None).validate().unwrap_err(), &["cold.url"], &[]);
    }
    for endpoint in ["", "localhost:9000", "ftp://host", "http://", "http://a{b}"] {
        assert_message(&config("s3://a", Some(endpoint)).validate().unwrap_err(), &["cold.endpoint"], &[]);
    }
    assert_message(&config("file:///a", ENDPOINT).validate().unwrap_err(), &["cold.endpoint"], &[]);
    for (url, region) in [("s3://a", ""), ("s3://a", "a.example/"), ("gs://a", "eu"), ("file:///a", "eu")] {
        let config = BucketConfig { region: Some(region.to_owned()), ..config(url, None) };
        assert_message(&config.validate().unwrap_err(), &["cold.region"], &[]);
    }
}

#[test]
fn credentials_in_settings_are_rejected_and_not_echoed() {
    let login = format!("{ACCESS_KEY}:{SECRET_KEY}");
    let configs = [
        config(&format!("s3://{login}@archive/hay"), None),
        config(&format!("gs://archive/hay?key={SECRET_KEY}"), None),
        config(&format!("https://{login}@host/archive"), None),
        config(&format!("file://{login}@host/archive"), None),
        config("s3://archive", Some(&format!("http://{login}@127.0.0.1:9000"))),
        config("s3://archive", Some(&format!("http://127.0.0.1:9000/?token={SECRET_KEY}"))),
    ];
    for config in configs {
        assert_message(&config.validate().unwrap_err(), &["cold."], &[]);
        assert_message(&connect(&config, &KEYS).unwrap_err(), &["cold."], &[]);
        assert!(!format!("{config:?}").contains(SECRET_KEY));
    }
    assert_message(&SECRET_KEY.parse::<CredentialSource>().unwrap_err(), &["env or instance"], &[]);
}

#[test]
fn virtual_hosted_addressing_puts_the_bucket_into_the_host() {
    let hosted = |url, endpoint| BucketConfig { addressing: Addressing::Virtual, ..config(url, endpoint) };
    let endpoint = |endpoint| {
        let builder = s3_builder(&location(&hosted("s3://a/hay", endpoint)), &|name| lookup(&KEYS, name));
        builder.unwrap().get_config_value(&AmazonS3ConfigKey::Endpoint).unwrap()
    };
    assert_eq!(endpoint(None), "https://a.s3.us-east-1.amazonaws.com");
    assert_eq!(endpoint(Some("http://store.example:9000/")), "http://a.store.example:9000");
    for (url, endpoint) in [("s3://a", ENDPOINT), ("s3://A_b", None), ("gs://a", None), ("file:///a", None)] {
        assert_message(&hosted(url, endpoint).validate().unwrap_err(), &["cold.addressing"], &[]);
    }
}

#[test]
fn storage_class_must_serve_reads_at_once() {
    let check = |url, class: &str| {
        BucketConfig { storage_class: Some(class.to_owned()), ..config(url, None) }.validate()
    };
    check("s3://a", "GLACIER_IR").unwrap();
    check("gs://a", "ARCHIVE").unwrap();
    for class in ["GLACIER", "DEEP_ARCHIVE", "Archive", "", "a\nb"] {
        assert_message(&check("s3://a", class).unwrap_err(), &["cold.storage_class"], &[]);
    }
}

#[test]
fn credentials_file_yields_the_keys_of_one_profile() {
    let text = "[default]\naws_access_key_id=a\n# aws_secret_access_key=old\n\n[ hay ]\nAWS_ACCESS_KEY_ID = b ; new\n\
                aws_secret_access_key = s/+=\naws_session_token = t==\n[bad]\naws_access_key_id=\x01\n\
                aws_secret_access_key=s\n[pasted]\naws_access_key_id=a\u{200b}\naws_secret_access_key=s";
    let keys = parse_profile(text, "hay").unwrap();
    assert_eq!((&*keys.key_id, &*keys.secret_key, keys.token.as_deref()), ("b", "s/+=", Some("t==")));
    for profile in ["default", "bad", "pasted", "absent"] {
        assert!(parse_profile(text, profile).is_none(), "{profile}");
    }
}

#[test]
fn credential_sources_have_lower_case_names() {
    for (text, source) in [("env", CredentialSource::Env), ("instance", CredentialSource::Instance)] {
        assert_eq!((text.parse(), source.to_string()), (Ok(source), text.to_owned()));
        assert_eq!(serde_json::to_value(source).unwrap(), text);
    }
    assert_eq!(serde_json::from_str::<BucketConfig>(r#"{"url":"s3://a"}"#).unwrap(), config("s3://a", None));
}

#[test]
fn missing_or_unusable_variables_are_named() {
    let (id, secret) = (KEYS[0].0, KEYS[1].0);
    let failure = |variables: &[(&str, &str)]| connect(&config("s3://a", ENDPOINT), variables).unwrap_err();
    assert_message(&failure(&[]), &["s3://a", id, secret], &[]);
    assert_message(&failure(&[KEYS[0]]), &[secret], &[id]);
    assert_message(&failure(&[(id, ""), KEYS[1]]), &[id], &[secret]);
    assert_message(
        &failure(&[("AWS_WEB_IDENTITY_TOKEN_FILE", "token"), ("AWS_ROLE_ARN", "role")]),
        &[id],
        &[],
    );
    assert_message(&failure(&[(id, &format!("{ACCESS_KEY}\n")), KEYS[1]]), &[id, "line break"], &[]);
    assert_message(&failure(&[(id, "key\u{200b}"), KEYS[1]]), &[id, "not ASCII"], &[]);
    assert_message(&failure(&[KEYS[0], KEYS[1], ("AWS_REGION", "eu west")]), &["AWS_REGION"], &[]);
}

#[test]
fn missing_or_invalid_key_file_is_named_and_not_quoted() {
    let variable = "GOOGLE_APPLICATION_CREDENTIALS";
    let failure = |variables: &[(&str, &str)]| connect(&config("gs://a", ENDPOINT), variables).unwrap_err();
    assert_message(&failure(&KEYS), &["gs://a", variable], &[]);
    assert_message(&failure(&[(variable, SECRET_KEY)]), &[variable, "cannot be read"], &[]);

    let file = tempfile::NamedTempFile::new().unwrap();
    let bad_key = format!(r#"{{"private_key":"{SECRET_KEY}","private_key_id":"1","client_email":"a@b"}}"#);
    for content in [String::new(), "{}".to_owned(), format!("{SECRET_KEY:?}"), bad_key] {
        std::fs::write(&file, content).unwrap();
        let error = failure(&[(variable, file.path().to_str().unwrap())]);
        assert_message(&error, &[variable, "not a service account key"], &[]);
    }
}

#[test]
fn region_comes_from_the_setting_then_the_variable() {
    let region = |setting: Option<&str>, variable: &str| {
        let config = BucketConfig { region: setting.map(str::to_owned), ..config("s3://a", ENDPOINT) };
        let variables = [KEYS[0], KEYS[1], (variable, "eu-west-1")];
        let builder = s3_builder(&location(&config), &|name| lookup(&variables, name)).unwrap();
        builder.get_config_value(&AmazonS3ConfigKey::Region).unwrap()
    };
    assert_eq!(region(Some("ap-south-1"), "AWS_REGION"), "ap-south-1");
    assert_eq!(region(None, "AWS_REGION"), "eu-west-1");
    assert_eq!(region(None, "UNRELATED"), "us-east-1");
}

/// Only the builders are inspected. A client with instance credentials would ask the metadata service.
#[test]
fn each_credential_source_uses_only_its_own_variables() {
    let variables =
        [KEYS[0], KEYS[1], ("AWS_ROLE_ARN", "role"), ("GOOGLE_APPLICATION_CREDENTIALS", "absent")];
    let variables = |name: &str| lookup(&variables, name);
    let settings = |url: &str, credentials| location(&BucketConfig { credentials, ..config(url, ENDPOINT) });
    let s3 = |credentials| {
        let builder = s3_builder(&settings("s3://a", credentials), &variables).unwrap();
        [AmazonS3ConfigKey::AccessKeyId, AmazonS3ConfigKey::RoleArn].map(|key| builder.get_config_value(&key))
    };
    assert_eq!(s3(CredentialSource::Env), [Some(ACCESS_KEY.to_owned()), None]);
    assert_eq!(s3(CredentialSource::Instance), [None, Some("role".to_owned())]);

    let gcs = gcs_builder(&settings("gs://a", CredentialSource::Instance), &variables).unwrap();
    assert_eq!(gcs.get_config_value(&GoogleConfigKey::ServiceAccountKey), None);
    assert_eq!(gcs.get_config_value(&GoogleConfigKey::ApplicationCredentials).as_deref(), Some("absent"));
}

#[test]
fn instance_credentials_do_not_fall_back_from_an_unusable_google_file() {
    let variable = "GOOGLE_APPLICATION_CREDENTIALS";
    let config = BucketConfig { credentials: CredentialSource::Instance, ..config("gs://a", ENDPOINT) };
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!(r#"{{"type":"external_account","audience":"{SECRET_KEY}"}}"#)).unwrap();
    for path in [file.path().to_str().unwrap(), SECRET_KEY] {
        assert_message(&connect(&config, &[(variable, path)]).unwrap_err(), &[variable, "unset"], &[]);
    }
}
