//! The S3 flags of `hay gateway` and `hay server`.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use hay_common::address::parse_listen_address;
use hay_common::units::parse_duration;
use hay_gateway::{InitialBucket, InitialSetup, S3Config};
use http::uri::Authority;
use tokio::net::TcpListener;

use super::initial::InitialFlags;

/// Settings of the S3 API.
#[derive(Debug, Clone, clap::Args)]
pub struct S3Flags {
    /// Serve the S3 API on this address; port 0 picks a free port. --tls-cert applies to it too, but not --https
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, env = "HAY_S3")]
    pub s3: Option<SocketAddr>,
    /// S3 endpoint in the Location of uploads, and that the console shows with a new key [default: the request's host, with the S3 port]
    #[arg(long, value_name = "URL", value_parser = parse_public_url, env = "HAY_S3_PUBLIC_URL")]
    pub s3_public_url: Option<String>,
    /// Domains for virtual-hosted S3 requests: the host BUCKET.DOMAIN then selects a bucket
    #[arg(long, value_name = "DOMAIN,…", value_delimiter = ',', value_parser = parse_domain, env = "HAY_S3_DOMAINS")]
    pub s3_domains: Vec<String>,
    /// Let bucket policies and ACLs admit unsigned S3 requests
    #[arg(long, env = "HAY_S3_ANONYMOUS")]
    pub s3_anonymous: bool,
    /// Answer a slower S3 copy or completion with 200 and whitespace until its result is known [default: 3s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, env = "HAY_S3_KEEP_ALIVE_AFTER")]
    pub s3_keep_alive_after: Option<Duration>,
    #[command(flatten)]
    initial: InitialFlags,
}

impl S3Flags {
    /// Opens the S3 port, if there is one.
    pub async fn listen(&self) -> anyhow::Result<Option<TcpListener>> {
        let Some(address) = self.s3 else {
            let has_settings = self.s3_anonymous || !self.s3_domains.is_empty();
            anyhow::ensure!(
                !has_settings,
                "--s3-domains and --s3-anonymous also need --s3, the S3 API's address"
            );
            return Ok(None);
        };
        let listener = TcpListener::bind(address).await;
        listener
            .map(Some)
            .with_context(|| format!("cannot listen on {address}; choose another address with --s3"))
    }

    pub(crate) fn add_initial_buckets(&mut self, buckets: impl IntoIterator<Item = InitialBucket>) {
        self.initial.drop_in_buckets.extend(buckets);
    }

    /// The keys and buckets to create.
    pub fn initial_setup(&self) -> anyhow::Result<InitialSetup> {
        let setup = self.initial.setup()?;
        anyhow::ensure!(
            setup.keys.is_empty() || self.s3.is_some(),
            "initial keys only sign S3 requests, so they also need --s3, the S3 API's address"
        );
        Ok(setup)
    }

    /// The gateway's settings.
    pub fn config(&self) -> S3Config {
        S3Config {
            domains: self.s3_domains.clone(),
            allow_anonymous: self.s3_anonymous,
            keep_alive_after: self.s3_keep_alive_after,
            public_url: self.s3_public_url.clone(),
            ..S3Config::default()
        }
    }
}

/// S3 signatures cover the path, so the URL cannot have one.
fn parse_public_url(text: &str) -> Result<String, String> {
    let url = text.trim_end_matches('/');
    match url.split_once("://") {
        Some(("http" | "https", host)) if host.parse::<Authority>().is_ok() && !host.contains('@') => {
            Ok(url.to_owned())
        }
        _ => Err("expected a URL without a path or user, such as https://s3.example.com".to_owned()),
    }
}

fn parse_domain(text: &str) -> Result<String, String> {
    let text = text.trim();
    let is_label =
        |label: &str| !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    match text.split('.').all(is_label) {
        true => Ok(text.to_ascii_lowercase()),
        false => Err("expected a domain without scheme, port or wildcard, such as s3.example.com".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_url_is_a_scheme_and_host() {
        assert_eq!(parse_public_url("http://[::1]:9000/").unwrap(), "http://[::1]:9000");
        for text in ["example.com", "https://", "s3://a", "https://a/s3", "https://me:secret@a"] {
            assert!(parse_public_url(text).is_err(), "{text}");
        }
    }

    #[test]
    fn domain_is_a_bare_name_in_any_letter_case() {
        assert_eq!(parse_domain("S3.Example.com").unwrap(), "s3.example.com");
        for text in ["", "*.example.com", "example.com:9000", "https://example.com", ".example.com"] {
            assert!(parse_domain(text).is_err(), "{text}");
        }
    }
}
