//! The flags for TLS between the processes of a cluster.

use std::path::PathBuf;

use anyhow::bail;
use hay_rpc::tls::{Authority, CertificateFiles, TlsMode, TlsSettings};

const HEADING: &str = "Internal TLS";

/// The values of `--internal-tls`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum InternalTlsFlag {
    /// Connect with TLS. On loopback or with --insecure-no-tls, also work with peers that do not use it
    Auto,
    /// Never use or accept plaintext
    Required,
    /// Connect without TLS and accept both. Needs loopback or --insecure-no-tls
    Off,
}

/// Flags of every command that calls a cluster's gRPC ports.
#[derive(Debug, Clone, clap::Args)]
pub struct InternalTlsFlags {
    /// When to use mutual TLS between the cluster's processes. Certificates are issued from the cluster key
    #[arg(long, value_enum, value_name = "MODE", default_value = "auto", env = "HAY_INTERNAL_TLS", help_heading = HEADING)]
    pub internal_tls: InternalTlsFlag,
    /// PEM file with your own CA certificates, to trust instead of the cluster key's CA
    #[arg(long, value_name = "FILE", env = "HAY_INTERNAL_TLS_CA", help_heading = HEADING)]
    pub internal_tls_ca: Option<PathBuf>,
    /// PEM certificate from that CA, with this role as a DNS name, e.g. filer.haystore.internal. Changed files
    /// are reloaded
    #[arg(long, value_name = "FILE", env = "HAY_INTERNAL_TLS_CERT", help_heading = HEADING)]
    pub internal_tls_cert: Option<PathBuf>,
    /// PEM private key of --internal-tls-cert
    #[arg(long, value_name = "FILE", env = "HAY_INTERNAL_TLS_KEY", help_heading = HEADING)]
    pub internal_tls_key: Option<PathBuf>,
    /// Trust the cluster key's CA as well as --internal-tls-ca, while the cluster moves from one to the other
    #[arg(long, env = "HAY_INTERNAL_TLS_TRUST_BOTH", help_heading = HEADING)]
    pub internal_tls_trust_both: bool,
}

impl InternalTlsFlags {
    /// Validates the flags. `insecure_no_tls` is the value of `--insecure-no-tls`.
    pub fn settings(&self, insecure_no_tls: bool) -> anyhow::Result<TlsSettings> {
        let certificate = match (self.internal_tls_cert.clone(), self.internal_tls_key.clone()) {
            (Some(cert), Some(key)) => Some(CertificateFiles { cert, key }),
            (None, None) => None,
            _ => bail!("--internal-tls-cert and --internal-tls-key belong together; set both or neither"),
        };
        let authority = match (self.internal_tls_ca.clone(), certificate, self.internal_tls_trust_both) {
            (None, None, false) => Authority::Derived,
            (None, ..) => bail!("--internal-tls-cert and --internal-tls-trust-both need --internal-tls-ca"),
            (Some(ca), certificate, true) => Authority::Both { ca, certificate },
            (Some(ca), Some(certificate), false) => Authority::Operator { ca, certificate },
            (Some(_), None, false) => bail!(
                "--internal-tls-ca needs --internal-tls-cert and --internal-tls-key; to keep the certificate \
                 from the cluster key for now, add --internal-tls-trust-both"
            ),
        };
        let mode = match self.internal_tls {
            InternalTlsFlag::Auto => TlsMode::Auto,
            InternalTlsFlag::Required => TlsMode::Required,
            InternalTlsFlag::Off => TlsMode::Off,
        };
        if mode == TlsMode::Off && matches!(authority, Authority::Operator { .. }) {
            bail!(
                "--internal-tls off conflicts with --internal-tls-cert, which refuses plaintext; remove one"
            );
        }
        Ok(TlsSettings { mode, allow_remote_plaintext: insecure_no_tls, authority })
    }
}
