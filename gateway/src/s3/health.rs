//! The health checks of the S3 port, also at MinIO's paths. They need no permit, since they matter most under load.

use std::sync::Arc;

use hay_cluster_client::filer::s3::S3Code;
use hay_common::error::Failure;
use hay_s3::address::Address;
use hay_s3::minio::HealthCheck;
use hay_s3::params::Params;
use hay_s3::signature::presigning_key;
use http::Method;
use http::header::AUTHORIZATION;
use http::request::Parts;

use crate::app::App;
use crate::message::reply::Reply;
use crate::routes::health;

/// Returns the check that a request asks for, if any.
pub(super) fn requested(head: &Parts, address: &Address, params: &Params) -> Option<HealthCheck> {
    if !matches!(head.method, Method::GET | Method::HEAD) || address.is_virtual_host {
        return None;
    }
    let is_signed = || head.headers.contains_key(AUTHORIZATION) || presigning_key(params).is_some();
    match head.uri.path() {
        // No bucket's name starts with an underscore, but a tenant can have a bucket named `minio`.
        "/_healthz" => Some(HealthCheck::Liveness),
        "/_readyz" => Some(HealthCheck::Readiness),
        path => HealthCheck::at(path).filter(|_| !is_signed()),
    }
}

pub(super) async fn answer(
    app: &Arc<App>,
    check: HealthCheck,
    query: Option<&str>,
) -> Result<Reply, Failure> {
    // With this parameter, MinIO's status 200 promises that the server can be stopped without an outage.
    if query.unwrap_or_default().split('&').any(|parameter| parameter == "maintenance=true") {
        return S3Code::NotImplemented.fail(
            "the maintenance check is not supported; run `hay cluster status` before you stop a server",
        );
    }
    Ok(match check {
        HealthCheck::Liveness => health::health(),
        HealthCheck::Readiness => health::ready(app, query).await,
    })
}
