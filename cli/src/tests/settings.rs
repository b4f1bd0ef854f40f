//! The file named by `--config` supplies the defaults of flags.

use std::path::Path;
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches};
use hay_common::tiers::TieringPolicy;
use hay_server::flags::{CompressFlag, EngineFlag, LayoutFlag};
use hay_server::roles::{GatewayArgs, with_settings};
use hay_server::standalone::Args;

use crate::admin::filer::FilerCommand;
use crate::syntax::{Cli, Command};

fn parse_role(role: &str, file: &str, flags: &[&str]) -> Result<Command, String> {
    parse_file("settings.toml", role, file, flags)
}

fn parse_file(name: &str, role: &str, file: &str, flags: &[&str]) -> Result<Command, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(name);
    std::fs::write(&path, file).unwrap();
    let mut arguments: Vec<_> = ["hay", role, "--config"].map(Into::into).to_vec();
    arguments.push(path.into());
    arguments.extend(flags.iter().map(Into::into));
    let command = with_settings(Cli::command(), &arguments).map_err(|e| e.to_string())?;
    let matches = command.try_get_matches_from(arguments).map_err(|e| e.to_string())?;
    Ok(Cli::from_arg_matches(&matches).map_err(|e| e.to_string())?.command)
}

fn parse(file: &str, flags: &[&str]) -> Result<GatewayArgs, String> {
    match parse_role("gateway", file, flags)? {
        Command::Gateway(args) => Ok(args),
        other => panic!("{other:?}"),
    }
}

const GATEWAY_SETTINGS: &str = r#"
    cluster_key = "/etc/haystore/cluster.key"
    masters = ["a:1", "b:2"]
    filers = "c:3"
    insecure-no-tls = true
    workers = 3
    compress = "off"
    oidc-issuer = ["https://id.example", "https://other.example"]
    oidc-audience = "haystore"
"#;

#[test]
fn file_supplies_defaults_for_flags() {
    let args = parse(GATEWAY_SETTINGS, &[]).unwrap();
    assert_eq!(args.masters, ["a:1", "b:2"]);
    assert_eq!(args.filers, ["c:3"]);
    assert_eq!((args.process.insecure_no_tls, args.process.workers), (true, 3));
    assert_eq!(args.gateway.compress, CompressFlag::Off);
    assert!(args.gateway.oidc.oidc_issuer.len() == 2 && args.gateway.oidc.config().is_ok());
    let args = parse(GATEWAY_SETTINGS, &["--masters", "d:4,e:5", "--workers", "1"]).unwrap();
    assert_eq!((args.masters.len(), args.process.workers), (2, 1));
}

#[test]
fn path_index_is_set_in_toml_table() {
    let filer = |file| parse_role("filer", file, &["--dir", "d", "--cluster-key", "k", "--masters", "a:1"]);
    let table = "[storage.path_index]\nmode = \"memory\"\nlayout = \"per_tenant\"\ncache_size_mb = 7";
    let Ok(Command::Filer(FilerCommand::Run(args))) = filer(table) else { panic!("{:?}", filer(table)) };
    assert_eq!(
        (args.filer.path_index_mode, args.filer.path_index_layout),
        (EngineFlag::Memory, LayoutFlag::PerTenant)
    );
    assert_eq!(args.filer.cache_size_mb, Some(7));
    assert!(filer("storage.path_index.kind = 1").unwrap_err().contains("storage.path_index.kind"));
    assert!(filer("cache-size-mb = 1\nstorage.path_index.cache_size_mb = 2").unwrap_err().contains("twice"));
}

#[test]
fn invalid_settings_are_reported() {
    assert!(parse("mastres = [\"a:1\"]", &[]).unwrap_err().contains("mastres"));
    assert!(parse("masters = 2026-01-31", &[]).unwrap_err().contains("masters"));
    assert!(parse("masters = [", &[]).unwrap_err().contains("invalid TOML"));
    assert!(parse("config = \"x\"", &[]).unwrap_err().contains("config"));
    assert!(parse("spill-dir = [\"a\", \"b\"]", &[]).unwrap_err().contains("one value, not 2"));
    assert!(parse("spill-dir = \"a\"\nspill_dir = \"b\"", &[]).unwrap_err().contains("twice"));
    let missing = parse("masters = [\"a:1\"]", &[]).unwrap_err();
    assert!(missing.contains("--filers"), "{missing}");
    assert!(parse("workers = \"many\"\n", &[]).unwrap_err().contains("many"));
}

fn server(name: &str, file: &str, flags: &[&str]) -> Args {
    match parse_file(name, "server", file, flags).unwrap() {
        Command::Server(args) => args,
        other => panic!("{other:?}"),
    }
}

const TIERS_YAML: &str = r#"storage:
  path_index: {mode: leveldb, cache_size_mb: 64}
  tiers:
    hot:  {dir: /ssd/hay, max_size: 100GB}
    warm: {dir: /hdd/hay, max_size: 1TB}
    cold: {url: "s3://archive/hay", endpoint: "http://127.0.0.1:9000", credentials: env}
tiering: {promote_reads: 2, promote_window: 1h, warm_after: 7d, cold_after: 30d, check_every: 1m}
"#;

const TIERS_TOML: &str = r#"[storage]
path_index = { mode = "leveldb", cache_size_mb = 64 }
[storage.tiers]
hot = { dir = "/ssd/hay", max_size = "100GB" }
warm = { dir = "/hdd/hay", max-size = 1_000_000_000_000 }
cold = { url = "s3://archive/hay", endpoint = "http://127.0.0.1:9000", credentials = "env" }
[tiering]
promote_reads = 2
"#;

#[test]
fn tiers_are_set_in_yaml_or_toml() {
    let windows = format!("\u{feff}{}", TIERS_YAML.replace('\n', "\r\n"));
    for (name, file) in [("a.yaml", TIERS_YAML), ("A.YML", &windows), ("a.toml", TIERS_TOML)] {
        let args = server(name, file, &[]);
        let tiers = &args.tiers;
        assert_eq!(args.filer.path_index_mode, EngineFlag::Leveldb);
        assert_eq!(tiers.hot_dir, [Path::new("/ssd/hay")]);
        assert_eq!(
            (tiers.hot_max_size, tiers.warm_max_size),
            (Some(100_000_000_000), Some(1_000_000_000_000))
        );
        assert_eq!(tiers.cold_url.as_deref(), Some("s3://archive/hay"));
        assert_eq!(tiers.cold_endpoint.as_deref(), Some("http://127.0.0.1:9000"));
        assert_eq!(args.tiering.policy().unwrap(), Some(TieringPolicy::default()));
    }
    let args = server("a.yaml", TIERS_YAML, &["--warm-after", "5s"]);
    assert_eq!(args.tiering.warm_after, Some(Duration::from_secs(5)));
}

#[test]
fn path_index_is_set_in_block_yaml() {
    let file =
        "storage:\n  path_index:\n    mode: leveldb  # memory | leveldb | rocksdb\n    cache_size_mb: 7\n";
    let args = server("a.yaml", file, &[]);
    assert_eq!((args.filer.path_index_mode, args.filer.cache_size_mb), (EngineFlag::Leveldb, Some(7)));
}

#[test]
fn tier_takes_a_list_of_directories() {
    let file = "storage: {tiers: {hot: {dir: '/a,b'}, warm: {dirs: [/c, '/d,e']}}}\ntiering: {erasure: 4+2}";
    let args = server("a.yaml", file, &[]);
    assert_eq!(args.tiers.hot_dir, [Path::new("/a,b")]);
    assert_eq!(args.tiers.warm_dir, ["/c", "/d,e"].map(Path::new));
    assert_eq!(args.tiering.erasure, "4+2".parse().ok());
    for (keys, cause) in [("dirs = []", "lists no directory"), ("dir = 'a'\ndirs = ['b']", "set twice")] {
        let error = parse_role("server", &format!("[storage.tiers.hot]\n{keys}"), &[]).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn empty_file_changes_nothing() {
    for (name, file) in [("a.toml", ""), ("a.yaml", "\u{feff}"), ("a.yaml", "tiering:\nstorage: {tiers: {}}")]
    {
        let args = server(name, file, &[]);
        assert_eq!((args.tiers, args.tiering.policy().unwrap()), (Box::default(), None));
    }
}

#[test]
fn tenant_weight_keys_are_kept_verbatim() {
    let file = "tiering:\n  tenant_weights: {acme.com: 4, batch-jobs: 0}\n  default_weight: 2\n";
    let args = server("a.yaml", file, &[]);
    assert_eq!(
        args.gateway.weights.by_tenant().unwrap(),
        [("acme.com".to_owned(), 4), ("batch-jobs".to_owned(), 0)]
    );
    assert_eq!((args.gateway.weights.default_weight, args.tiering.policy().unwrap()), (2, None));
    let args = parse(&format!("{GATEWAY_SETTINGS}\n[tiering.tenant_weights]\nacme = 64"), &[]).unwrap();
    assert_eq!(
        (args.gateway.weights.tenant_weight, args.gateway.weights.default_weight),
        (vec![("acme".to_owned(), 64)], 1)
    );
}

#[test]
fn every_tier_flag_has_a_setting_in_its_section() {
    let file = "dir: d\ncluster_key: k\nmasters: [a:1]\nstorage:\n  tiers:\n    hot: {promoted_percent: 10}\n    \
                warm: {dir: w, listen: '127.0.0.1:2'}\n    \
                cold: {url: 's3://c', region: r, shared: True, listen: '127.0.0.1:3'}";
    let Command::VolumeServer(args) = parse_file("a.yaml", "volume-server", file, &[]).unwrap() else {
        panic!()
    };
    assert_eq!((args.tiers.promoted_percent, args.tiers.cold_shared), (Some(10), true));
    assert_eq!([args.warm_listen, args.cold_listen].map(|listen| listen.unwrap().port()), [2, 3]);
    let file = "dir: d\ncluster_key: k\n\
                tiering: {demote_below: 3, promote_above: 4, pressure_percent: 6, relief_percent: 5, move_rate: 1k}";
    let Command::Master(args) = parse_file("a.yaml", "master", file, &[]).unwrap() else { panic!() };
    let expected = TieringPolicy {
        demote_below: 3,
        promote_above: 4,
        pressure_percent: 6,
        relief_percent: 5,
        move_bytes_per_s: 1024,
        ..TieringPolicy::default()
    };
    assert_eq!(args.tiering.policy().unwrap(), Some(expected));
}

#[test]
fn error_names_file_line_and_key() {
    for (role, file, expected) in [
        (
            "server",
            "storage:\n  teirs:\n    hot: {}",
            "line 2: unknown setting `storage.teirs`; `storage` has",
        ),
        ("server", "\n\nworkers: many", "line 3: invalid value \"many\" for `workers`"),
        ("server", "compress: no", "line 1: invalid value \"no\" for `compress`: write one of auto, off"),
        ("server", "new_token: yes", "`new_token`: write true or false"),
        ("server", "dir:\nworkers: 1", "line 1: `dir` has no value"),
        ("master", "peers: a:1 b:2", "separate the addresses with commas"),
        ("server", "oidc: {inCluster: true}", "set `ca_file` and `token_file`"),
        ("server", "sso: {existingSecret: a}", "set `client_secret_file`"),
        ("server", "sso: {clientId: a, client_id: b}", "set twice"),
        ("server", "sso: {client: a}", "`sso` has the keys issuer, client_id"),
        ("server", "sso:\n rules: [{rol: a}]", "line 2: `sso.rules` has an error in rule 1: unknown field"),
        ("server", "dir: ''", "`dir`: it must not be empty"),
        ("server", "storage: {tiers: {hot: /ssd}}", "`storage.tiers.hot` is a section"),
        ("server", "storage:\n tiers:\n  hot: {max_size: 500MB}", "line 3: invalid value \"500MB\""),
        (
            "server",
            "storage:\n tiers:\n  cold: {url: 'ftp://a'}",
            "line 3: invalid value for `storage.tiers.cold.url`",
        ),
        ("server", "warm-after: 1d\ntiering:\n  warm_after: 2d", "line 3: `tiering.warm_after` is set twice"),
        ("server", "tiering: {tenant_weights: {a: 65}}", "from 0 to 64"),
        (
            "server",
            "storage: {tiers: {warm: {listen: '127.0.0.1:1'}}}",
            "a setting of `hay volume-server`, not",
        ),
        ("volume-server", "tiering:\n  warm_after: 1d", "a setting of `hay server` and `hay master`, not"),
    ] {
        let error = parse_file("hay.yaml", role, file, &[]).unwrap_err();
        assert!(error.contains("hay.yaml, line ") && error.contains(expected), "{file}: {error}");
    }
    let error = parse_role("server", "[storage.tiers.hot]\ndir = 'a'\nmax_sise = '1GB'", &[]).unwrap_err();
    assert!(error.contains("settings.toml, line 3: unknown setting `storage.tiers.hot.max_sise`"), "{error}");
    let error = parse_role("server", "cold_url = 's3://key:hunter2@archive/hay'", &[]).unwrap_err();
    assert!(!error.contains("hunter2"), "{error}");
}

#[test]
fn lists_may_have_spaces_after_commas() {
    let file = "cluster_key = 'k'\nmasters = 'a:1, b:2'\nfilers = 'c:3, d:4'\nlost_master_keys = 'a, b'\n\
                s3_domains = 'a, b'\ncors_origins = 'https://a, https://b'\ntenant_weight = 'a=1, b=2'\n\
                trusted_proxies = '10.0.0.1, fd00::/8'\n\
                sso_scopes = 'a, b'\n[oidc]\nissuer = 'https://a, https://b'\naudience = 'a, b'\n\
                algorithms = 'RS256, EdDSA'\njwks_file = 'a, b'\ntoken_file = 'a, b'";
    let spaced = parse(file, &[]).unwrap();
    let mut compact = parse(&file.replace(", ", ","), &[]).unwrap();
    compact.process.config.clone_from(&spaced.process.config);
    assert_eq!(format!("{spaced:?}"), format!("{compact:?}"));
    let master = parse_role("master", "dir = 'd'\ncluster_key = 'k'", &["--peers", "a:1, b:2"]);
    let Ok(Command::Master(args)) = master else { panic!("{master:?}") };
    assert_eq!(args.peers, ["a:1", "b:2"]);
}

#[test]
fn default_identity_sections_of_the_chart_change_nothing() {
    let values = include_str!("../../../deploy/helm/haystore/values.yaml");
    for header in ["\noidc:\n", "\nsso:\n"] {
        let section = values.split("\n\n").find(|section| section.contains(header)).unwrap();
        let flags = [section, ""].map(|file| format!("{:?}", server("a.yaml", file, &[]).gateway.oidc));
        assert_eq!(flags[0], flags[1]);
    }
}

#[test]
fn identity_sections_are_read_as_in_the_chart() {
    let file = "oidc:\n issuer: https://a\n rules: [{role: r, tenant: t, claims: {sub: [a, b]}}]\n\
                sso: {issuer: 'https://b', clientId: hay, linkMaxIdle: 5s}";
    let flags = server("a.yaml", file, &[]).gateway.oidc;
    flags.config().unwrap();
    assert_eq!(flags.oidc_audience, ["haystore"]);
    assert_eq!(flags.sso_link_max_idle, Some(Duration::from_secs(5)));
    let ambiguous = server("a.yaml", file, &["--oidc-issuer=https://a,https://c"]).gateway.oidc;
    let error = format!("{:#}", ambiguous.config().unwrap_err());
    assert!(error.contains("oidc.rules: the section has 2 issuers"), "{error}");
}
