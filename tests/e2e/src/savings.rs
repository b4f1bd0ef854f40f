//! The space that deduplication and compression save.

use std::time::Duration;

use reqwest::{Body, Method};

use crate::harness::{Api, Pattern, Server, eventually_async, hay, pattern_stream};
use crate::uploads::{begin, send};

const MIB: u64 = 1 << 20;

fn incompressible(size: u64) -> Body {
    Body::wrap_stream(pattern_stream(Pattern::new(1, size)))
}

/// Returns the logical, unique and stored bytes, after checking the other fields against them.
async fn sizes(api: &Api) -> [u64; 3] {
    let savings = api.send(Method::GET, "/api/nfs/cluster/savings", &[], "").await.ok().json();
    let [logical, unique, stored] =
        ["logical_bytes", "unique_bytes", "stored_bytes"].map(|field| savings[field].as_u64().unwrap());
    assert_eq!(savings["deduplication_saved_bytes"], logical.saturating_sub(unique));
    assert_eq!(savings["compression_saved_bytes"], unique.saturating_sub(stored));
    assert_eq!(savings["estimated"], false);
    [logical, unique, stored]
}

#[tokio::test]
async fn savings_count_duplicates_and_compression_but_no_garbage() {
    let server = Server::start();
    let (api, credentials) = (server.api(), server.credentials());
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", credentials.to_str().unwrap())]).ok().text();
    assert_eq!(sizes(&api).await, [0; 3]);

    for path in ["first", "second", "third"] {
        api.put(path, incompressible(MIB)).await.ok();
    }
    assert_eq!(sizes(&api).await, [3 * MIB, MIB, MIB]);
    let status = run(&["cluster", "status"]);
    assert!(status.contains("3.0 MiB stored as 1.0 MiB; deduplication saves 2.0 MiB"), "{status}");

    // A shared namespace and an upload in progress count too.
    run(&["namespace", "create", "lab"]);
    api.put("shared/lab/log", vec![b'a'; 2 * MIB as usize]).await.ok();
    let upload = begin(&api, "unfinished", 2 * MIB as usize, MIB as usize).await;
    send(&api, &upload, 0, &vec![b'b'; MIB as usize]).await.ok();
    let [logical, unique, stored] = sizes(&api).await;
    assert_eq!((logical, unique), (6 * MIB, 4 * MIB));
    assert!(MIB < stored && stored < MIB + MIB / 10, "{stored}");

    api.delete("first").await.ok();
    assert_eq!(sizes(&api).await, [5 * MIB, 4 * MIB, stored]);
    api.delete("second").await.ok();
    api.delete("third").await.ok();
    assert_eq!(sizes(&api).await, [3 * MIB, 3 * MIB, stored - MIB]);

    api.delete("shared/lab/log").await.ok();
    run(&["trash", "empty", "/shared/lab", "--yes"]);
    api.send(Method::DELETE, &format!("/api/nfs/upload/{upload}"), &[], "").await.ok();
    eventually_async("the upload's references are released", Duration::from_secs(60), || async {
        let sizes = sizes(&api).await;
        if sizes == [0; 3] { Ok(()) } else { Err(format!("{sizes:?}")) }
    })
    .await;
    let copy_bytes = api.status().await["filer"]["copy_bytes"].as_u64().unwrap();
    assert!(copy_bytes >= MIB, "the copies must still await garbage collection");
}
