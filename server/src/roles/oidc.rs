//! The settings of OpenID Connect and single sign-on.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use hay_common::text_file;
use hay_common::units::parse_duration;
use hay_gateway::{Algorithm, CaBundle, OidcConfig, OidcRule, SsoClient};

use crate::flags::{list_address, list_item};

/// Flags for accepting OpenID Connect tokens.
#[derive(Debug, Clone, clap::Args)]
pub struct OidcFlags {
    /// Also accept tokens from these OpenID Connect issuers; map them to users with `hay user identity`. Each
    /// URL must match the `iss` claim exactly, and be HTTPS or loopback
    #[arg(long, value_name = "URL,…", value_delimiter = ',', env = "HAY_OIDC_ISSUER")]
    #[arg(value_parser = list_address)]
    pub oidc_issuer: Vec<String>,
    /// Required token audience: one per issuer, in the same order, or one for all
    #[arg(long, value_name = "AUDIENCE,…", value_delimiter = ',', env = "HAY_OIDC_AUDIENCE")]
    #[arg(value_parser = list_item::<String>)]
    pub oidc_audience: Vec<String>,
    /// Accepted signature algorithms; PS256, ES384 and EdDSA are also supported
    #[arg(
        long,
        value_name = "ALG,…",
        value_delimiter = ',',
        default_value = "RS256,ES256",
        env = "HAY_OIDC_ALGORITHMS"
    )]
    #[arg(value_parser = list_item::<Algorithm>)]
    pub oidc_algorithms: Vec<Algorithm>,
    /// PEM file with CA certificates to trust for the issuers, besides the system's
    #[arg(long, value_name = "FILE", env = "HAY_OIDC_CA_FILE")]
    pub oidc_ca_file: Option<PathBuf>,
    /// Read an issuer's keys from a JWKS file instead of contacting it. `ISSUER=` is required if there are
    /// several issuers
    #[arg(long, value_name = "[ISSUER=]FILE,…", value_delimiter = ',', env = "HAY_OIDC_JWKS_FILE")]
    #[arg(value_parser = list_item::<String>)]
    pub oidc_jwks_file: Vec<String>,
    /// File with a bearer token for an issuer that demands one for its keys, as Kubernetes does. `ISSUER=` is
    /// required if there are several issuers
    #[arg(long, value_name = "[ISSUER=]FILE,…", value_delimiter = ',', env = "HAY_OIDC_TOKEN_FILE")]
    #[arg(value_parser = list_item::<String>)]
    pub oidc_token_file: Vec<String>,
    /// TOML file with rules that map the claims of tokens to a tenant and groups
    #[arg(long, value_name = "FILE", env = "HAY_OIDC_RULES_FILE")]
    pub oidc_rules_file: Option<PathBuf>,
    /// The configuration file's `oidc.rules`, each as JSON
    #[arg(long, hide = true)]
    pub oidc_rules: Vec<String>,
    /// The configuration file's `sso.rules`, each as JSON
    #[arg(long, hide = true)]
    pub sso_rules: Vec<String>,
    /// OpenID Connect issuer at which users sign in to the console and `hay login`. Register the console's
    /// address, ending in /ui/, as the redirect URI
    #[arg(long, value_name = "URL", env = "HAY_SSO_ISSUER")]
    pub sso_issuer: Option<String>,
    /// The store's client ID at --sso-issuer
    #[arg(long, value_name = "ID", env = "HAY_SSO_CLIENT_ID")]
    pub sso_client_id: Option<String>,
    /// File with the client's secret, unless it is a public client
    #[arg(long, value_name = "FILE", env = "HAY_SSO_CLIENT_SECRET_FILE")]
    pub sso_client_secret_file: Option<PathBuf>,
    /// Scopes to request besides openid; defaults to those of profile, email and offline_access that the issuer
    /// lists
    #[arg(long, value_name = "SCOPE,…", value_delimiter = ',', env = "HAY_SSO_SCOPES")]
    #[arg(value_parser = list_item::<String>)]
    pub sso_scopes: Vec<String>,
    /// Refuse the public links and presigned URLs of a user who has not signed in for this long, e.g. 30d
    #[arg(long, value_name = "TIME", value_parser = parse_duration, env = "HAY_SSO_LINK_MAX_IDLE")]
    pub sso_link_max_idle: Option<Duration>,
}

const RULES_FILE_BYTES_MAX: u64 = 1 << 20;

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
struct RulesFile {
    #[serde(default)]
    rule: Vec<OidcRule>,
}

fn with_rules(config: OidcConfig, file: &Path) -> anyhow::Result<OidcConfig> {
    let rules: RulesFile = toml::from_str(&text_file::read_path(file, RULES_FILE_BYTES_MAX)?)?;
    Ok(rules.rule.into_iter().try_fold(config, OidcConfig::with_rule)?)
}

/// Parses a rule of the configuration file. It need not name its issuer if its section has only one.
pub(super) fn inline_rule(json: &str, issuers: &[String]) -> anyhow::Result<OidcRule> {
    let serde_json::Value::Object(mut fields) = serde_json::from_str(json)? else {
        anyhow::bail!("a rule needs the keys role, claims and tenant");
    };
    if !fields.contains_key("issuer") {
        let [issuer] = issuers else {
            anyhow::bail!(
                "the section has {} issuers; give it one, or give each rule an `issuer`",
                issuers.len()
            );
        };
        fields.insert("issuer".to_owned(), issuer.as_str().into());
    }
    Ok(serde_json::from_value(fields.into())?)
}

fn with_inline_rules(
    mut config: OidcConfig,
    rules: &[String],
    issuers: &[String],
) -> anyhow::Result<OidcConfig> {
    for rule in rules {
        config = config.with_rule(inline_rule(rule, issuers)?)?;
    }
    Ok(config)
}

impl OidcFlags {
    /// Validates the flags and builds the gateway's OpenID Connect configuration.
    pub fn config(&self) -> anyhow::Result<OidcConfig> {
        let config = OidcConfig::new(&self.oidc_issuer, &self.oidc_audience, self.oidc_algorithms.clone());
        let mut config = config.context("invalid --oidc-issuer or --oidc-audience")?;
        for setting in &self.oidc_jwks_file {
            config = config.with_key_file(setting).context("--oidc-jwks-file")?;
        }
        for setting in &self.oidc_token_file {
            config = config.with_token_file(setting).context("--oidc-token-file")?;
        }
        // After the files, so that a file without `ISSUER=` still belongs to the only --oidc-issuer.
        if let Some(client) = self.sso_client()? {
            config = config.with_sso(client).context("--sso-issuer")?;
        }
        if let Some(file) = &self.sso_client_secret_file {
            let flag = || format!("--sso-client-secret-file {}", file.display());
            config = config.with_sso_secret_file(file).with_context(flag)?;
        }
        if let Some(file) = &self.oidc_rules_file {
            config =
                with_rules(config, file).with_context(|| format!("--oidc-rules-file {}", file.display()))?;
        }
        config = with_inline_rules(config, &self.oidc_rules, &self.oidc_issuer).context("oidc.rules")?;
        config =
            with_inline_rules(config, &self.sso_rules, self.sso_issuer.as_slice()).context("sso.rules")?;
        Ok(config.with_ca(ca_bundle("--oidc-ca-file", self.oidc_ca_file.as_deref())?))
    }

    fn sso_client(&self) -> anyhow::Result<Option<SsoClient>> {
        let (issuer, id) = match (&self.sso_issuer, &self.sso_client_id) {
            (Some(issuer), Some(id)) if !id.is_empty() => (issuer.clone(), id.clone()),
            (None, None)
                if self.sso_client_secret_file.is_none()
                    && self.sso_scopes.is_empty()
                    && self.sso_link_max_idle.is_none() =>
            {
                return Ok(None);
            }
            _ => anyhow::bail!("single sign-on needs both --sso-issuer and --sso-client-id"),
        };
        anyhow::ensure!(
            self.sso_link_max_idle != Some(Duration::ZERO),
            "--sso-link-max-idle must not be 0; omit it for no limit"
        );
        Ok(Some(SsoClient {
            issuer,
            id,
            scopes: self.sso_scopes.clone(),
            link_max_idle: self.sso_link_max_idle,
        }))
    }
}

/// Reads the CA certificates that `flag` names, if it is set.
pub(super) fn ca_bundle(flag: &str, file: Option<&Path>) -> anyhow::Result<CaBundle> {
    let Some(file) = file else { return Ok(CaBundle::default()) };
    CaBundle::read(file).with_context(|| format!("{flag} {}", file.display()))
}
