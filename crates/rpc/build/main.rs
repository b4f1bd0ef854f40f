//! Compiles the .proto files without protoc. tonic generates the messages and traits, and `bindings`
//! generates the in-process and remote bindings.

mod bindings;

use std::error::Error;
use std::path::{Path, PathBuf};

const FILES: [&str; 10] = [
    "haystore/v1/types.proto",
    "haystore/v1/multiplex.proto",
    "haystore/v1/scrub.proto",
    "haystore/v1/erasure.proto",
    "haystore/v1/tiers.proto",
    "haystore/v1/maintenance.proto",
    "haystore/v1/volume.proto",
    "haystore/v1/filer.proto",
    "haystore/v1/master.proto",
    "haystore/v1/raft.proto",
];

/// The gateway's public services. Code is generated only for the first, which is streaming; the others are
/// served by reflection.
const PUBLIC: [&str; 4] = [
    "haystore/api/v1/changes.proto",
    "haystore/api/v1/accounts.proto",
    "haystore/api/v1/sharing.proto",
    "haystore/api/v1/reports.proto",
];

#[expect(clippy::print_stdout, reason = "build scripts send directives to cargo on stdout")]
fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=../../proto/proto");
    println!("cargo::rerun-if-changed=build");
    let include = Path::new("../../proto/proto");
    let files: Vec<_> = FILES.iter().map(|file| include.join(file)).collect();
    let mut descriptors = protox::compile(&files, [include])?;
    // The gate in front of each service handles `Carry` (see `multiplex`), so it is left out of the trait.
    // Comments are matched to methods by index, so `Carry` must be the last method of its service.
    for service in descriptors.file.iter_mut().flat_map(|file| &mut file.service) {
        service.method.retain(|method| method.name() != "Carry");
    }
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("bindings.rs"), bindings::generate(&descriptors))?;
    let compile = || {
        let codec = "crate::SizedCodec";
        tonic_prost_build::configure().bytes(".").codec_path(codec).emit_rerun_if_changed(false)
    };
    compile().compile_fds(descriptors)?;
    // The public API gets none of the internal bindings.
    compile().compile_fds(protox::compile(PUBLIC.first(), [include])?)?;
    let mut all = protox::Compiler::new([include])?;
    std::fs::write(
        out.join("api.bin"),
        all.include_imports(true).open_files(PUBLIC)?.encode_file_descriptor_set(),
    )?;
    Ok(())
}
