//! The CORS flag of `hay gateway` and `hay server`.

use hay_gateway::CorsOrigin;

/// Cross-origin access to the HTTP API.
#[derive(Debug, Clone, clap::Args)]
pub struct CorsFlags {
    /// Let web pages of these origins call the HTTP API, such as `https://app.example.com`, or * for all
    /// origins. They still need a token
    #[arg(long, value_name = "ORIGIN,…", value_delimiter = ',', env = "HAY_CORS_ORIGINS")]
    pub cors_origins: Vec<CorsOrigin>,
}
