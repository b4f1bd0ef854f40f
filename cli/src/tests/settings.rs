//! The file named by `--config` supplies the defaults of flags.

use clap::{CommandFactory, FromArgMatches};
use hay_server::roles::{GatewayArgs, with_settings};
use hay_server::standalone::{CompressFlag, EngineFlag, LayoutFlag};

use crate::flags::{Cli, Command as Typed, FilerCommand};

fn typed(role: &str, file: &str, flags: &[&str]) -> Result<Typed, String> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("settings.toml");
    std::fs::write(&path, file).unwrap();
    let mut arguments: Vec<_> = ["hay", role, "--config"].map(Into::into).to_vec();
    arguments.push(path.into());
    arguments.extend(flags.iter().map(Into::into));
    let command = with_settings(Cli::command(), &arguments).map_err(|e| e.to_string())?;
    let matches = command.try_get_matches_from(arguments).map_err(|e| e.to_string())?;
    Ok(Cli::from_arg_matches(&matches).map_err(|e| e.to_string())?.command)
}

fn parse(file: &str, flags: &[&str]) -> Result<GatewayArgs, String> {
    match typed("gateway", file, flags)? {
        Typed::Gateway(args) => Ok(args),
        other => panic!("{other:?}"),
    }
}

const WHOLE: &str = r#"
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
fn the_file_stands_in_for_flags() {
    let args = parse(WHOLE, &[]).unwrap();
    assert_eq!(args.masters, ["a:1", "b:2"]);
    assert_eq!(args.filers, ["c:3"]);
    assert_eq!((args.process.insecure_no_tls, args.process.workers), (true, 3));
    assert_eq!(args.compress, CompressFlag::Off);
    assert!(args.oidc.oidc_issuer.len() == 2 && args.oidc.config().is_ok());
    let args = parse(WHOLE, &["--masters", "d:4,e:5", "--workers", "1"]).unwrap();
    assert_eq!((args.masters.len(), args.process.workers), (2, 1));
}

#[test]
fn the_path_index_may_be_set_in_a_table() {
    let filer = |file| typed("filer", file, &["--dir", "d", "--cluster-key", "k", "--masters", "a:1"]);
    let whole = "[storage.path_index]\nmode = \"memory\"\nlayout = \"per_tenant\"\ncache_size_mb = 7";
    let Ok(Typed::Filer(FilerCommand::Run(args))) = filer(whole) else { panic!("{:?}", filer(whole)) };
    assert_eq!((args.path_index_mode, args.path_index_layout), (EngineFlag::Memory, LayoutFlag::PerTenant));
    assert_eq!(args.cache_size_mb, 7);
    assert!(filer("storage.path_index.kind = 1").unwrap_err().contains("storage.path_index.kind"));
    assert!(filer("cache-size-mb = 1\nstorage.path_index.cache_size_mb = 2").unwrap_err().contains("twice"));
}

#[test]
fn what_can_not_be_used_is_named() {
    assert!(parse("mastres = [\"a:1\"]", &[]).unwrap_err().contains("mastres"));
    assert!(parse("masters = 1.5", &[]).unwrap_err().contains("masters"));
    assert!(parse("masters = [", &[]).unwrap_err().contains("not understood"));
    assert!(parse("config = \"x\"", &[]).unwrap_err().contains("config"));
    assert!(parse("aside-dir = [\"a\", \"b\"]", &[]).unwrap_err().contains("one value, not 2"));
    assert!(parse("aside-dir = \"a\"\naside_dir = \"b\"", &[]).unwrap_err().contains("twice"));
    let lacking = parse("masters = [\"a:1\"]", &[]).unwrap_err();
    assert!(lacking.contains("--filers"), "{lacking}");
    assert!(parse("workers = \"many\"\n", &[]).unwrap_err().contains("many"));
}
