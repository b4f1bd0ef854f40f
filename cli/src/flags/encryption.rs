//! Flags of `hay encryption`.

use std::path::PathBuf;

use clap::Subcommand;
use hay_common::encryption::Encryption;

/// `hay encryption …`.
#[derive(Debug, Clone, Subcommand)]
pub enum EncryptionCommand {
    /// Set the encryption policy of a directory or an entire tree
    #[command(after_help = "\
Examples:
  hay encryption set / content
  hay encryption set /tenant:acme/ tenant
  hay encryption set /tenant:acme/public none
  hay encryption set /tenant:acme/public inherit

  none      not encrypted
  content   encrypted; tenants with identical data still share one copy
  tenant    encrypted with a per-tenant key that is destroyed with the tenant

The nearest directory with a policy applies, and a policy follows its directory when it is renamed.
Existing files, including files moved into the directory, are unchanged; upload them again to encrypt
them. Requires a gateway with a master key (`hay gateway --master-key-file`). Administrators only. See
docs/encryption.md for what each mode protects against.")]
    Set {
        /// Directory, or / for the entire tree
        path: String,
        /// Encryption mode; `inherit` uses the parent directory's policy
        #[arg(value_parser = parse_mode, value_name = "none|content|tenant|inherit")]
        encryption: Mode,
    },
    /// Show the encryption policy that applies to a path
    #[command(after_help = "\
Examples:
  hay encryption show
  hay encryption show /reports/2026
  hay encryption show /tenant:acme/ --json")]
    Show {
        /// File or directory
        #[arg(default_value = "/")]
        path: String,
    },
    /// Show the cluster's encryption status and the master keys still in use
    #[command(after_help = "\
Examples:
  hay encryption status
  hay encryption status --json | jq -r '.master_keys[].name'

Exits with 1 if the gateway cannot use one of the keys. Administrators only.")]
    Status,
    /// Rewrap all encryption secrets with the newest master key
    #[command(after_help = "\
Examples:
  hay encryption rotate

First append the new key to every gateway's key file and restart the gateways one at a time. Rotation
rewrites no files and does not interrupt reads or writes. Once `hay encryption status` lists only the new
key, the old one can be removed. Administrators only.")]
    Rotate,
    /// Create a master key file, or append a new key to an existing one
    #[command(after_help = "\
Examples:
  hay encryption new-master-key ./master.key
  hay server --dir ./data --master-key-file ./master.key

Keep a copy outside the cluster. Encrypted data cannot be recovered without the key.")]
    NewMasterKey {
        /// Master key file
        file: PathBuf,
    },
}

/// A directory's encryption policy. `None` removes the policy, so the parent's applies.
pub type Mode = Option<Encryption>;

fn parse_mode(text: &str) -> Result<Mode, String> {
    match text {
        "inherit" => Ok(None),
        mode => mode.parse().map(Some).map_err(|_| "expected none, content, tenant or inherit".to_owned()),
    }
}
