//! The proxy flag of `hay gateway` and `hay server`.

use hay_gateway::TrustedProxy;

/// The reverse proxies in front of the gateway.
#[derive(Debug, Clone, clap::Args)]
pub struct ProxyFlags {
    /// Take a client's address and scheme from the X-Forwarded-For and X-Forwarded-Proto headers of these
    /// proxies, given as addresses or CIDR ranges. By default, no proxy is trusted
    #[arg(long, value_name = "RANGE,…", value_delimiter = ',', env = "HAY_TRUSTED_PROXIES")]
    pub trusted_proxies: Vec<TrustedProxy>,
}
