//! Posts events in S3's format, signed as the Standard Webhooks specification describes.

use std::error::Error;
use std::iter::successors;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hay_common::address::is_loopback;
use hay_common::date::rfc3339;
use hay_common::hashing::content_hash;
use hay_metadata::events::secret_purpose;
use hay_namespace::events::pending::Notification;
use hay_namespace::schema::events::TargetRow;
use hay_rpc::credential::ClusterKey;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Url, redirect};
use ring::hmac;
use serde_json::{Map, Value, json};
use tokio::sync::{OnceCell, Semaphore};

use crate::limits::{
    WEBHOOK_PROBLEM_CHARS_MAX, WEBHOOK_REQUESTS_MAX, WEBHOOK_RESPONSE_BYTES_MAX, WEBHOOK_TIMEOUT,
};

/// The MD5 of no bytes.
const EMPTY_ETAG: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// The connections to one target, which the tasks of all trees share.
pub(super) struct Sender {
    pub target: TargetRow,
    pub permits: Arc<Semaphore>,
    /// Whether more trees have waiting changes than there can be tasks.
    pub is_crowded: AtomicBool,
    key: hmac::Key,
    client: OnceCell<Client>,
}

impl Sender {
    pub fn new(target: TargetRow, key: &ClusterKey) -> Self {
        let seed = key.seeds().of_salt(target.salt);
        let key = hmac::Key::new(hmac::HMAC_SHA256, &seed.derive(&secret_purpose(target.salt)));
        let permits = Arc::new(Semaphore::new(WEBHOOK_REQUESTS_MAX));
        Self { target, permits, is_crowded: AtomicBool::new(false), key, client: OnceCell::new() }
    }

    /// Sends one request. The error contains neither the URL nor the response's body, which can hold secrets.
    pub async fn send(&self, batch: &[Notification], now_ms: u64) -> Result<(), String> {
        let records: Vec<_> = batch.iter().map(|event| record(event, self.target.epoch_ms)).collect();
        let ids: Vec<u8> = batch.iter().flat_map(|event| event.id.0).collect();
        let id = format!("msg_{}", content_hash(&ids));
        let result = self.post(id, json!({ "Records": records }).to_string(), now_ms / 1_000).await;
        let target = self.target.name.clone();
        match result {
            Ok(()) => metrics::counter!("hay_filer_webhook_events_total", "target" => target)
                .increment(batch.len() as u64),
            Err(_) => metrics::counter!("hay_filer_webhook_failures_total", "target" => target).increment(1),
        }
        result
    }

    async fn post(&self, id: String, body: String, now_s: u64) -> Result<(), String> {
        let client = self.client.get_or_try_init(|| new_client(&self.target.url)).await?;

        let signature = hmac::sign(&self.key, format!("{id}.{now_s}.{body}").as_bytes());
        let request = client
            .post(&self.target.url)
            .header(CONTENT_TYPE, "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", now_s)
            .header("webhook-signature", format!("v1,{}", BASE64_STANDARD.encode(signature)));
        let mut status = None;
        let exchange = async {
            let mut response = request.body(body).send().await?;
            status = Some(response.status());
            // The connection is reused only if the body has been read.
            let mut bytes = 0;
            while bytes < WEBHOOK_RESPONSE_BYTES_MAX
                && let Ok(Some(chunk)) = response.chunk().await
            {
                bytes += chunk.len();
            }
            Ok(())
        };
        // The status counts even if the body is late.
        hay_dns::timeout(WEBHOOK_TIMEOUT, exchange).await.unwrap_or(Ok(())).map_err(describe)?;
        match status.ok_or_else(|| format!("it did not answer within {} s", WEBHOOK_TIMEOUT.as_secs()))? {
            status if status.is_success() => Ok(()),
            status if status.is_redirection() => {
                Err(format!("it answered {status}, and redirects are not followed"))
            }
            status => Err(format!("it answered {status}")),
        }
    }
}

async fn new_client(url: &str) -> Result<Client, String> {
    // It reads the system's certificates from disk.
    let tls = tokio::task::spawn_blocking(|| hay_tls::client_config(None)).await;
    let tls = tls.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    let builder = Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(redirect::Policy::none())
        .user_agent("haystore")
        .dns_resolver(hay_dns::Resolver);
    // Proxies from the environment are meant for external hosts.
    let is_local = Url::parse(url).is_ok_and(|url| url.host_str().is_some_and(is_loopback));
    if is_local { builder.no_proxy() } else { builder }.build().map_err(describe)
}

fn describe(error: reqwest::Error) -> String {
    let error = error.without_url();
    let cause = successors(error.source(), |&cause| cause.source()).last().unwrap_or(&error);
    cause.to_string().chars().take(WEBHOOK_PROBLEM_CHARS_MAX).collect()
}

fn record(event: &Notification, epoch_ms: u64) -> Value {
    let (bucket, key) = event.bucket_and_key();
    // S3 encodes a key like a form value, but keeps its slashes.
    let key = form_urlencoded::byte_serialize(key.as_bytes()).collect::<String>().replace("%2F", "/");
    // AWS's parsers require both fields unless an object was removed, so a directory appears as an empty object.
    let is_directory = event.object.is_none() && !event.event.starts_with("ObjectRemoved");
    let etag = event.object.and_then(|object| object.etag).map(|etag| etag.to_string());
    let fields = [
        ("key", Some(Value::from(key))),
        ("size", event.size.or(is_directory.then_some(0)).map(Value::from)),
        ("eTag", etag.as_deref().or(is_directory.then_some(EMPTY_ETAG)).map(Value::from)),
        ("versionId", event.object.and_then(|object| object.version).map(|id| id.to_string().into())),
        ("sequencer", Some(format!("{epoch_ms:012X}{:016X}", event.number).into())),
    ];
    let object: Map<_, _> =
        fields.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    let address = event.client_address.map_or_else(|| "0.0.0.0".to_owned(), |address| address.to_string());
    json!({
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": "us-east-1",
        "eventTime": rfc3339(event.ms),
        "eventName": event.event,
        "userIdentity": { "principalId": event.actor },
        "requestParameters": { "sourceIPAddress": address },
        // The feed records neither of these, but strict parsers require them.
        "responseElements": { "x-amz-request-id": "", "x-amz-id-2": "" },
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": event.rule,
            "bucket": {
                "name": bucket,
                "ownerIdentity": { "principalId": event.tree },
                "arn": format!("arn:aws:s3:::{bucket}"),
            },
            "object": object,
        },
        "haystore": extension(event),
    })
}

/// The fields that S3's format has no place for.
fn extension(event: &Notification) -> Map<String, Value> {
    let quota = event.quota.map(|crossing| {
        let resource = if crossing.limit.counts_bytes() { "bytes" } else { "objects" };
        json!({ "resource": resource, "limit": crossing.max, "usage": crossing.usage })
    });
    let fields = [
        ("path", Value::from(event.native_path())),
        ("eventId", event.id.to_string().into()),
        ("tenant", event.tree.as_str().into()),
        ("tenantId", event.tree_id.to_string().into()),
    ];
    let fields = fields.into_iter().chain(quota.map(|quota| ("quota", quota)));
    fields.map(|(name, value)| (name.to_owned(), value)).collect()
}
