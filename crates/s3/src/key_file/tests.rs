//! In the sample files, `@` stands for [`SECRET`].

use super::*;

const SECRET: &str = "q7//Zk+R#w2:pX9=mB;4vTn8";

const FILES: &[&str] = &[
    "app:@",
    "Access key ID,Secret access key\napp,@",
    "User Name,Access Key Id,Secret Access Key\n\"Zoë, \"\"Z\"\"\",\"app\",\"@\"",
    "AWSAccessKeyId=app\nAWSSecretKey=@",
    r#"{"AccessKey": {"UserName": "b", "AccessKeyId": "app", "SecretAccessKey": "@"}}"#,
    r#"{"accesskey": "app", "SECRETKEY": "@", "sessionToken": null}"#,
    "[default]\naccess_key = app\naccess_token =\nhost_bucket = %(bucket)s.old:9000\nsecret_key = @",
    "SECRET_KEY=other\nexport MINIO_ACCESS_KEY=app\nminio_secret_key='@'",
    "MINIO_ACCESS_KEY=old\nMINIO_SECRET_KEY=old\nMINIO_ROOT_USER=app\nMINIO_ROOT_PASSWORD=\"@\"",
    "SECRET_KEY=$OTHER\nACCESS_TOKEN=other\nAWS_ACCESS_KEY_ID=app\nAWS_SECRET_ACCESS_KEY=@",
];

fn keys(file: &str, ambiguous: Ambiguous) -> Result<String, String> {
    let keys = parse(file.replace('@', SECRET).as_bytes(), ambiguous);
    let keys = keys.inspect_err(|error| assert!(!error.contains(SECRET), "{error}"))?;
    let lines: Vec<_> = keys.iter().map(|key| format!("{}:{}", key.id, key.secret)).collect();
    Ok(lines.join("\n").replace(SECRET, "@"))
}

#[test]
fn every_form_is_read_however_it_was_saved() {
    let with_login =
        "User name,Password,Access key ID,Secret access key,Console login link\nb,,app,@,https://a";
    for file in FILES.iter().copied().chain([with_login]) {
        let from_windows = format!("\u{feff}{file}\n\n").replace('\n', "\r\n");
        for saved in [file, &from_windows] {
            assert_eq!(keys(saved, Ambiguous::Refuse).as_deref(), Ok("app:@"), "{saved}");
        }
    }
}

#[test]
fn csv_that_a_spreadsheet_has_saved_is_read() {
    for file in [
        "Access key ID,Secret access key\napp,@\n,\n,",
        "Access key ID;Secret access key\napp;\"@\"\n;",
        "Access key ID\tSecret access key\napp\t@\n\t",
    ] {
        assert_eq!(keys(file, Ambiguous::Refuse).as_deref(), Ok("app:@"), "{file}");
    }
}

#[test]
fn csv_row_may_start_with_an_empty_field() {
    for separator in [",", ";", "\t"] {
        let file = "User name,Access key ID,Secret access key\nb,app,\"@\"\n# old\n,other,\"@\"";
        let file = file.replace(',', separator);
        assert_eq!(keys(&file, Ambiguous::Refuse).as_deref(), Ok("app:@\nother:@"), "{file}");
    }
}

#[test]
fn a_trailing_comment_is_refused_in_every_form() {
    for file in FILES {
        for comment in [" # the shop", "\t#shop", "# shop", " ; shop", " // shop", " # a, b", " # \"shop\""] {
            assert!(keys(&format!("{file}{comment}"), Ambiguous::Refuse).is_err(), "{file}{comment}");
        }
    }
}

#[test]
fn unusual_secrets_can_still_be_written() {
    for (file, ambiguous, expected) in [
        ("app:@ # shop", Ambiguous::Keep, "app:@ # shop"),
        ("app:@ two words", Ambiguous::Refuse, "app:@ two words"),
        (r#"{"accessKey": "app", "secretKey": "@ # 1"}"#, Ambiguous::Refuse, "app:@ # 1"),
    ] {
        assert_eq!(keys(file, ambiguous).as_deref(), Ok(expected));
    }
}

#[test]
fn refusals_give_the_reason() {
    for (file, reason) in [
        ("# keys\napp:\"@\"", "line 2 has a comment or quotes"),
        ("Access key ID,Secret access key", "contains no key"),
        ("Access key ID,Secret access key\napp,\"@", "line 2 does not have the 2 fields"),
        ("Access key ID;Secret access key\n;app;\"@\"", "line 2 does not have the 2 fields"),
        ("access_key = app\naccess_token = x\nsecret_key = @", "temporary"),
        ("MINIO_ACCESS_KEY=app\nSECRET_KEY=@", "lacks its id or its secret"),
        (r#"{"Credentials": {"SecretAccessKey": "@", "SessionToken": "x"}}"#, "temporary"),
        (r#"{"accessKey": "app", "secretKey": "@", "SecretAccessKey": "other"}"#, "JSON"),
        (&"{\"a\":".repeat(10_000), "JSON"),
        (&"app:@\n".repeat(10_000), "longer than"),
    ] {
        let error = keys(file, Ambiguous::Refuse).unwrap_err();
        assert!(error.contains(reason), "{error}");
    }
}
