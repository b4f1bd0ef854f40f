//! Knowing a content's hash grants no access. Passes another tenant's hash to every part of the HTTP API that
//! accepts one. `hay-filer` tests the same for the internal services.

use base64::prelude::{BASE64_STANDARD, Engine};
use reqwest::Method;
use serde_json::json;

use crate::harness::{Api, Pattern, etag_of, hay, seed, sha256_hex, shared_server};

fn tenant(name: &str) -> Api {
    let server = shared_server();
    let admin = server.credentials();
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", admin.to_str().unwrap())]).ok().text();
    run(&["tenant", "create", name]);
    let token = run(&["key", "create", name, "first"]);
    server.api().with_token(Some(token.trim()))
}

#[tokio::test]
async fn claims_by_hash_grant_no_access() {
    let _server = shared_server();
    let (owner, attacker) = (tenant("claims-owner"), tenant("claims-thief"));
    // A content small enough to be staged in the metadata store, one stored in a volume, and a file of two chunks.
    for (n, len) in [100, 50_000, (8 << 20) + 5].into_iter().enumerate() {
        let file = Pattern::new(seed() + n as u64, len).bytes();
        owner.put("secret", file.clone()).await.ok();
        let (hash, etag) = (sha256_hex(&file), etag_of(&file));
        let unquoted_etag = etag.trim_matches('"');
        let digest_bytes: Vec<u8> = hex::decode(&hash).unwrap();
        let digest_header = format!("sha-256=:{}:", BASE64_STANDARD.encode(&digest_bytes));

        // As a declared digest, with an empty or different body.
        for body in ["", "other bytes"] {
            for (header, value) in [
                ("x-haystore-sha256", &hash),
                ("content-digest", &digest_header),
                ("repr-digest", &digest_header),
            ] {
                let refused = attacker.put_with("mine", &[(header, value)], body).await;
                refused.refused(400, "digest_mismatch");
            }
        }
        // As an ETag in preconditions, on absent and existing files.
        attacker.put_with("mine", &[("if-match", &etag)], "x").await.refused(412, "precondition_failed");
        attacker.get_with("mine", &[("if-match", &etag)]).await.refused(404, "not_found");
        attacker.put("own", "own").await.ok();
        for header in ["if-match", "if-none-match", "if-range"] {
            let headers = [(header, etag.as_str()), ("range", "bytes=0-")];
            let response = attacker.get_with("own", &headers).await;
            assert!(response.status == 412 || response.body == "own", "{header}: {}", response.status);
        }
        // As a path, a share reference, an id and a cursor.
        for path in [unquoted_etag, &hash, &format!("secret/{hash}")] {
            attacker.get(path).await.refused(404, "not_found");
        }
        for reference in
            [unquoted_etag.to_owned(), hash.clone(), format!("hays_{hash}"), format!("hays_{unquoted_etag}")]
        {
            let request = json!({ "share_ref": reference, "target_path": "mine" }).to_string();
            attacker.send(Method::POST, "/api/nfs/imports", &[], request).await.refused(404, "not_found");
        }
        for (path, status) in [
            (format!("contents?after={hash}"), 403),
            (format!("changes?after={hash}"), 400),
            (format!("shares?after={hash}"), 400),
            (format!("list/?after={hash}"), 200),
        ] {
            let response = attacker.send(Method::GET, &format!("/api/nfs/{path}"), &[], "").await;
            assert_eq!(response.status, status, "{path}: {}", response.text());
            assert!(!response.text().contains("secret"), "{path}: {}", response.text());
        }
        let revoke = format!("/api/nfs/shares/{hash}");
        attacker.send(Method::DELETE, &revoke, &[], "").await.refused(404, "not_found");
        attacker.get("mine").await.refused(404, "not_found");
        let usage = attacker.send(Method::GET, "/api/nfs/usage", &[], "").await.ok().json();
        assert_eq!(usage["logical_bytes"], 3, "only its own file counts");
    }
}
