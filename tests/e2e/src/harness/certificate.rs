//! A certificate for a server that a test starts.

use std::path::Path;
use std::process::Command;

/// Writes `NAME.crt` and `NAME.key` as docs/operations/network.md does, but for 127.0.0.1 only.
pub fn self_signed(dir: &Path, name: &str) {
    let arguments = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=haystore \
         -addext subjectAltName=IP:127.0.0.1 -keyout {name}.key -out {name}.crt"
    );
    let output = Command::new("openssl").args(arguments.split(' ')).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}
