//! A cluster under load loses all its directories, and is rebuilt from MinIO with the guide's commands.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use futures::future::join_all;
use hay_bucket_mock::Minio;
use hay_common::clock::SystemClock;
use hay_common::date::rfc3339;
use hay_common::limits::CHUNK_BYTES_MAX;
use serde_json::Value;

use super::{BACKUP_PAGE, Procedure, Site, now, wait_fetched};
use crate::harness::{
    Cluster, Endpoint, Pattern, Topology, encode_path, etag_of, eventually_async, free_address, hay,
    is_soak_run, measurement_permit, root, s3_send, seed, sha256_hex, wait_for_progress,
};
use crate::tiers::admin::{Admin, TIMEOUT, list};
use crate::tiers::files::{File, LARGE_BYTES, SMALL_BYTES};
use crate::tiers::store::TierDirs;

/// With the default interval, a disaster loses no write of this age.
const LOSS_MS_MAX: u64 = 90_000;

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("no {start} in {text}")).0
}

/// The guide's code block in this language, adapted to the test's MinIO.
fn block(language: &str, minio: &Minio) -> String {
    let page = std::fs::read_to_string(root().join(BACKUP_PAGE)).unwrap();
    let block = between(&page, &format!("```{language}\n"), "```");
    block.replace("backup", Minio::BUCKET).replace("https://minio.example.com", &minio.endpoint())
}

/// Sends a signed request, which may fail. `user` is `ACCESS_KEY:SECRET_KEY`.
fn signed(service: &str, user: &str, method: &str, url: &str, body: &str) -> Result<String, String> {
    let output = Command::new("curl")
        .args([
            "-sS",
            "--fail-with-body",
            "--noproxy",
            "*",
            "-u",
            user,
            "-X",
            method,
            "--data-raw",
            body,
            url,
        ])
        .args(["--aws-sigv4", &format!("aws:amz:us-east-1:{service}")])
        .args(["-H", &format!("x-amz-content-sha256: {}", sha256_hex(body.as_bytes()))])
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn as_owner(minio: &Minio, service: &str, method: &str, path: &str, body: &str) -> String {
    let user = format!("{}:{}", Minio::ACCESS_KEY, Minio::SECRET_KEY);
    signed(service, &user, method, &format!("{}/{path}", minio.endpoint()), body).unwrap()
}

fn variables(minio: &Minio, credentials: &[&str]) -> Vec<(String, String)> {
    let names =
        ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"].map(|name| format!("HAY_OFFSITE_AWS_{name}"));
    let credentials = names.into_iter().zip(credentials.iter().map(|value| (*value).to_owned()));
    credentials.chain([("HAY_OFFSITE_ENDPOINT".to_owned(), minio.endpoint())]).collect()
}

/// A site whose credentials have only the guide's policy.
fn restricted_site(minio: &Minio) -> Site {
    let form = format!("Action=AssumeRole&Version=2011-06-15&Policy={}", encode_path(&block("json", minio)));
    let reply = as_owner(minio, "sts", "POST", "", &form);
    let credentials =
        ["<AccessKeyId>", "<SecretAccessKey>", "<SessionToken>"].map(|tag| between(&reply, tag, "<"));
    Site {
        dirs: TierDirs::new(),
        url: format!("s3://{}/hay", Minio::BUCKET),
        variables: variables(minio, &credentials),
    }
}

/// The name, time, ETag and size of each object.
fn objects(minio: &Minio) -> BTreeSet<String> {
    let mut all = BTreeSet::<String>::new();
    loop {
        let after = all.last().map_or("0", |object| between(object, "<Key>", "<")).replace('/', "%2F");
        let page =
            as_owner(minio, "s3", "GET", &format!("{}?list-type=2&start-after={after}", Minio::BUCKET), "");
        all.extend(
            page.split("<Contents>").skip(1).map(|object| between(object, "", "</Contents>").to_owned()),
        );
        if page.contains("<IsTruncated>false") {
            return all;
        }
    }
}

#[track_caller]
fn run(caller: &Admin, line: &str) -> Value {
    caller.json(&line.split(' ').collect::<Vec<_>>())
}

/// Two tenants that use every feature whose state must survive.
struct Tenants {
    acme: Admin,
    partner: Admin,
    /// A user of `acme`.
    ann: Admin,
    s3_key: Value,
    /// The URL of a versioned bucket of `acme`.
    bucket: String,
    old_version: String,
    /// By the administrator's paths.
    files: Vec<File>,
}

impl Tenants {
    async fn create(admin: &Admin, s3: &str, seed: u64) -> Self {
        for line in ["tenant create acme --trash 1d", "tenant create partner", "user create acme ann"] {
            run(admin, line);
        }
        let keys = ["acme app", "partner app", "acme ann --user ann"]
            .map(|key| run(admin, &format!("key create {key}")));
        let holder = |key: &Value| {
            Admin(Endpoint { token: key["token"].as_str().unwrap().to_owned(), ..admin.0.clone() })
        };
        let ([acme, partner, ann], [s3_key, ..]) = (keys.each_ref().map(holder), keys);
        run(&acme, "mkdir /secret");
        run(admin, "encryption set /tenant:acme/secret tenant");
        let mut files = Vec::new();
        for path in ["tenant:acme/secret/chunks", "tenant:partner/chunks"] {
            files.push(File::random(&admin.api(), seed, path, CHUNK_BYTES_MAX as u64 + 9_000).await);
        }
        for path in ["team/f", "lent/f", "withdrawn/f", "deleted/f", "dataset/f"] {
            acme.api().put(path, Self::content(path)).await.ok();
        }
        for dir in ["lent", "withdrawn"] {
            let share = run(&acme, &format!("share create /{dir}"));
            run(&partner, &format!("import {} /{dir}", share["share_ref"].as_str().unwrap()));
            if dir == "withdrawn" {
                run(&acme, &format!("share revoke {} --yes", share["id"].as_str().unwrap()));
            }
        }
        for line in [
            "permission grant /team --to tenant:partner",
            "permission grant /team --to user:ann --permission editor",
            "snapshot create v1 /dataset",
            "rm -r --yes /dataset",
            "trash empty /dataset --yes",
            "rm -r --yes /deleted",
        ] {
            run(&acme, line);
        }
        let bucket = format!("http://{s3}/history");
        let put =
            |path: &str, body: &str| s3_send(&s3_key, "PUT", &format!("{bucket}{path}"), body.as_bytes());
        put("", "");
        put("?versioning=", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>");
        let old_version = between(&put("/f", &Self::content("old")), "x-amz-version-id: ", "\r").to_owned();
        put("/f", &Self::content("new"));
        Self { acme, partner, ann, s3_key, bucket, old_version, files }
    }

    /// Compressible, and too large to be staged in the metadata.
    fn content(name: &str) -> String {
        (0..1_000).map(|n| sha256_hex(format!("{name}{n}").as_bytes())).collect()
    }

    fn listings(&self) -> [Value; 5] {
        [
            "permission list",
            "share list",
            "trash list /",
            "versions list /history/f",
            "encryption show /secret",
        ]
        .map(|line| run(&self.acme, line))
    }

    async fn assert_served(&self, admin: &Admin, context: &str) {
        admin.assert_intact(&self.files, context).await;
        let [acme, partner, ann] = [&self.acme, &self.partner, &self.ann].map(Admin::api);
        let trash = run(&self.acme, "trash list /deleted");
        for (reader, path, name) in [
            (&ann, "team/f", "team/f"),
            (&partner, "tenant:acme/team/f", "team/f"),
            (&partner, "lent/f", "lent/f"),
            (&acme, "tenant:/@v1/dataset/f", "dataset/f"),
            (&acme, &format!("{}f", trash["items"][0]["address"].as_str().unwrap()), "deleted/f"),
            (&acme, "history/f", "new"),
        ] {
            assert!(reader.get(path).await.ok().text() == Self::content(name), "{context}: {path}");
        }
        let old =
            s3_send(&self.s3_key, "GET", &format!("{}/f?versionId={}", self.bucket, self.old_version), b"");
        assert!(old.ends_with(&Self::content("old")), "{context}: the old version");
        ann.put("team/new", context.to_owned()).await.ok();
        ann.delete("team/new").await.ok();
        ann.get("secret/chunks").await.refused(404, "not_found");
        partner.put("tenant:acme/team/new", "new").await.refused(403, "forbidden");
        partner.get("tenant:acme/secret/chunks").await.refused(404, "not_found");
        partner.get("withdrawn/f").await.refused(410, "share_withdrawn");
    }

    /// Stores the `n`th file of a writer. The directory `history` is written through S3.
    async fn write(&self, dir: &str, n: u64, seed: u64) -> Option<File> {
        let (path, seed) = (format!("{dir}/{n}"), seed.wrapping_add(n));
        let bytes = if dir.ends_with("history") {
            let [id, token] = ["access_key_id", "token"].map(|field| self.s3_key[field].as_str().unwrap());
            let (user, url) = (format!("{id}:{token}"), format!("{}/{n}", self.bucket));
            let text = hex::encode(Pattern::new(seed, [100, SMALL_BYTES][n as usize % 2]).bytes());
            let put = move || signed("s3", &user, "PUT", &url, &text).map(|_| text.into_bytes());
            tokio::task::spawn_blocking(put).await.unwrap().ok()?
        } else {
            let bytes = Pattern::new(seed, [100, 4_096, SMALL_BYTES, LARGE_BYTES][n as usize % 4]).bytes();
            let owner = if dir.starts_with("tenant:acme") { &self.acme } else { &self.partner };
            owner.api().try_put(&path, bytes.clone()).await.ok()?.is_success().then_some(bytes)?
        };
        Some(File { path, etag: etag_of(&bytes), bytes: bytes.into() })
    }
}

/// Kills the cluster amid writes. Returns the time of the kill, and the files with their times of acknowledgement.
async fn kill_under_load(cluster: &mut Cluster, tenants: &Tenants, seed: u64) -> (u64, Vec<(String, File)>) {
    let (api, clock, killed_ms) = (cluster.api(0), SystemClock::shared(), Cell::new(None));
    let writers =
        ["tenant:acme/secret", "tenant:acme/history", "tenant:partner/load"].map(|dir| (dir, Cell::new(0)));
    let load = join_all(writers.iter().zip(1..).map(async |((dir, count), writer): (_, u64)| {
        let mut written = Vec::new();
        while killed_ms.get().is_none() {
            if let Some(file) = tenants.write(dir, count.get(), seed ^ (writer << 32)).await {
                written.push((now(), file));
                count.set(count.get() + 1);
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        written
    }));
    let disaster = async {
        let slowest = || writers.iter().map(|(_, count)| count.get()).min().unwrap();
        wait_for_progress("all writers store files", TIMEOUT, 12, slowest).await;
        let since_ms = clock.wall_ms();
        if is_soak_run() {
            tokio::time::sleep(Duration::from_millis(LOSS_MS_MAX + 30_000 + seed % 30_000)).await;
        }
        eventually_async("a point holds some of the load", TIMEOUT, async || {
            let status = &api.status().await["offsite"];
            if status["point_ms"].as_u64() > Some(since_ms) { Ok(()) } else { Err(status.to_string()) }
        })
        .await;
        cluster.kill_all();
        killed_ms.set(Some(clock.wall_ms()));
    };
    let (written, ()) = tokio::join!(load, disaster);
    (killed_ms.get().unwrap(), written.concat())
}

async fn start_cluster(site: &Site, minio: &Minio, s3: &str) -> Cluster {
    let [config, master_key] = ["filer.yaml", "master.key"].map(|name| site.dirs.path_text(name));
    std::fs::write(&config, block("yaml", minio)).unwrap();
    hay(&["encryption", "new-master-key", &master_key], &[]).ok();
    let topology = Topology { volume_servers: 2, replicas: 2, gateways: 1, ..Topology::FILERS };
    let mut cluster = Cluster::start_with(topology, |process| {
        if process.name.starts_with("filer") {
            process.add_args(&["--config", &config]);
            process.variables.extend(site.variables.iter().cloned());
            if !is_soak_run() {
                process.add_args(&["--offsite-every=500ms"]);
            }
        } else if process.name.starts_with("gateway") {
            process.add_args(&["--s3", s3, "--master-key-file", &master_key]);
        }
    })
    .await;
    cluster.wait_healthy().await;
    std::fs::copy(cluster.directory("cluster.key"), site.dirs.path("cluster.key")).unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interop_offsite_guide_rebuilds_a_lost_cluster() {
    let _permit = measurement_permit().await;
    let (mut minio, s3, seed) = (Minio::start(), free_address().to_string(), seed());
    let mut site = restricted_site(&minio);
    let mut cluster = start_cluster(&site, &minio, &s3).await;
    let admin = Admin(cluster.endpoint(0));
    let mut tenants = Tenants::create(&admin, &s3, seed).await;
    let (listings, audit) = (tenants.listings(), run(&admin, "audit verify --tenant acme"));
    let mut steps = Procedure::read_backup_page(&site, &admin, "Turn it on");
    steps.wait("hay offsite status");
    steps.finish();

    let (killed_ms, written) = kill_under_load(&mut cluster, &tenants, seed).await;
    cluster.names("").iter().for_each(|name| cluster.wipe(name));
    let old_objects = objects(&minio);

    let mut steps = Procedure::read(&site, &admin, "Restore separate roles");
    let dir = cluster.directory("filer-1").display().to_string();
    let restored = steps.run("hay offsite restore", &[("/srv/haystore/filer", &dir)]).text();
    let point = between(&restored, "as of ", " ");
    let (kept, later): (Vec<_>, Vec<_>) = written.into_iter().partition(|(time, _)| time.as_str() < point);
    println!(
        "killed at {}; {} writes precede the point of {point}, {} follow",
        rfc3339(killed_ms),
        kept.len(),
        later.len()
    );
    assert!(!kept.is_empty() && (!is_soak_run() || *point > *rfc3339(killed_ms - LOSS_MS_MAX)));
    tenants.files.extend(kept.into_iter().map(|(_, file)| file));
    for name in ["master-1", "volume-server-1", "volume-server-2", "filer-1", "gateway-1"] {
        cluster.start_one(name);
    }
    cluster.wait_ready().await;
    steps.run("hay wait", &[]);
    assert_eq!(tenants.listings(), listings);
    tenants.assert_served(&admin, "after the restore").await;
    tenants.files.push(File::random(&admin.api(), seed, "tenant:acme/secret/new", LARGE_BYTES).await);
    cluster.start_all();
    for example in ["10.0.0.22:7003", "10.0.0.23:7003"] {
        let address = admin.until("a new filer has caught up", || {
            let members = run(&admin, "cluster members");
            let new =
                list(&members["filers"]).iter().find(|filer| filer["voter"] == false && filer["lag"] == 0);
            new.map(|filer| filer["address"].as_str().unwrap().to_owned()).ok_or(members.to_string())
        });
        steps.run("hay cluster add-filer", &[(example, &address)]);
    }
    steps.finish();

    wait_fetched(&admin);
    site.wait_point(&admin);
    let mut steps = Procedure::read(&site, &admin, "After a restore");
    steps.wait("hay offsite status");
    steps.run("hay audit verify", &[]);
    steps.run("hay fsck", &[]);
    steps.finish();
    admin.run(&[
        "audit",
        "verify",
        "--tenant",
        "acme",
        "--head",
        audit["chains"][0]["head"].as_str().unwrap(),
    ]);
    admin.until("the store has released its hold", || {
        let plan = site.run(&["prune", "--keep=0s", "--dry-run"]).ok().json();
        if plan["held_until"].is_null() { Ok(()) } else { Err(plan.to_string()) }
    });
    site.run(&["prune", "--keep=0s", "--yes"]).assert_fails_with(&["403"]);
    assert!(!old_objects.is_empty() && old_objects.is_subset(&objects(&minio)), "old objects have changed");

    site.variables = variables(&minio, &[Minio::ACCESS_KEY, Minio::SECRET_KEY]);
    let mut steps = Procedure::read_backup_page(&site, &admin, "Verify and prune");
    steps.run("hay offsite verify", &[]);
    steps.run("hay offsite prune", &[("30d", "0s")]);
    steps.finish();
    assert!(!old_objects.is_subset(&objects(&minio)), "nothing was pruned");
    site.run(&["verify"]).ok();

    minio.stop();
    tenants.assert_served(&admin, "without MinIO").await;
}
