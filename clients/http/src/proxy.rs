//! Distinguishes a gateway's responses from those of a proxy or of another server. Such a *foreign* response says
//! nothing about stored data, whatever its status, so it counts as an outage.

use http::header::{CACHE_CONTROL, LOCATION};
use http::{HeaderMap, HeaderValue};
use reqwest::Url;

use super::error::ApiError;

/// Gateways send this header with every response of the HTTP API, since 0.4.0.
pub(super) const GATEWAY_MARK: &str = "x-haystore-gateway";

/// The lowest protocol number of the servers that this client works with. The mark has it as a parameter.
const PROTOCOL_MIN: u16 = 1;

/// Ends the message of a foreign 404.
pub(super) const NOT_FOUND_ADVICE: &str = "check the server address and the proxy's route, and that the proxy \
    passes errors on unchanged (nginx: proxy_intercept_errors off)";
/// Ends the message of an upload that a proxy may have ended.
pub(super) const LIMITS_ADVICE: &str = "a proxy may limit the size or duration of requests (nginx: \
    client_max_body_size, client_body_timeout, proxy_read_timeout; Traefik: respondingTimeouts.readTimeout)";
const SIZE_ADVICE: &str =
    "raise its limit on request bodies (nginx: client_max_body_size; Traefik: maxRequestBodyBytes)";
const TIME_ADVICE: &str = "check that a gateway is running, and the proxy's timeouts (nginx: client_body_timeout, \
    proxy_read_timeout; Traefik: respondingTimeouts.readTimeout)";

/// Whether a gateway sent these response headers.
pub(super) fn is_from_gateway(headers: &HeaderMap) -> bool {
    // A gateway without the mark is recognised only so that `older_gateway` can name the cause. It always sends both
    // of these headers, and the IDs that proxies generate are longer.
    let is_gateway_id =
        |id: &[u8]| id.len() == 16 && id.iter().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    headers.contains_key(GATEWAY_MARK)
        || (headers.contains_key(CACHE_CONTROL)
            && headers.get_all("x-request-id").iter().any(|id| is_gateway_id(id.as_bytes())))
}

/// Explains why the gateway that sent these response headers is too old for this client, if it is.
pub(super) fn older_gateway(headers: &HeaderMap) -> Option<String> {
    let found = match headers.get(GATEWAY_MARK) {
        Some(mark) if protocol_number(mark).is_some_and(|number| number >= PROTOCOL_MIN) => return None,
        Some(_) => "it runs release 0.4.0",
        None => "a proxy removes the header X-Haystore-Gateway, or it runs a release before 0.4.0",
    };
    Some(format!(
        "{found}, and this client needs servers of 0.5.0 or later; upgrade the servers, or use the client of their \
         release. The server may have carried out this request"
    ))
}

fn protocol_number(mark: &HeaderValue) -> Option<u16> {
    let mut parameters = mark.to_str().ok()?.split([';', ',']);
    parameters.find_map(|parameter| parameter.trim().strip_prefix("protocol="))?.parse().ok()
}

/// A response that no gateway sent.
pub(super) struct Foreign<'a> {
    /// The URL of the request.
    pub url: &'a Url,
    pub status: u16,
    pub headers: &'a HeaderMap,
    /// Whether the request had a large body.
    pub is_upload: bool,
}

impl Foreign<'_> {
    /// `ApiError::Tls` for a redirect to HTTPS, `ApiError::Server` if the same request would be refused again, and
    /// otherwise `ApiError::Connection`.
    pub(super) fn error(&self) -> ApiError {
        let status = self.status;
        let server = self.url.origin().ascii_serialization();
        let refusal = |message| ApiError::Server { status, code: None, message };
        let advice = match (status, self.redirect()) {
            (_, Some(target)) if self.is_https_version(&target) => {
                let cause =
                    format!("it redirects to {}; use https:// in the address", without_query(&target));
                return ApiError::Tls { server, cause };
            }
            (_, Some(target)) => format!(
                "it redirects to {}; check the server address, and exempt the API from the proxy's sign-in",
                without_query(&target)
            ),
            (404, _) => NOT_FOUND_ADVICE.to_owned(),
            (400..=499, _) if self.headers.contains_key("x-amz-request-id") => {
                return refusal(format!(
                    "{server} is an S3 endpoint; use the address of the HTTP API, which is the server's --http \
                     (port 8080 by default)"
                ));
            }
            (413, _) => {
                return refusal(format!(
                    "a proxy at {server} refused the request's size (413); {SIZE_ADVICE}"
                ));
            }
            (408 | 499, _) if self.is_upload => {
                return refusal(format!("{server} ended the upload with status {status}; {LIMITS_ADVICE}"));
            }
            // A gateway's HTTP parser also sends these, without any header.
            (400 | 414 | 431, _) => {
                return refusal(format!(
                    "{server} refused the request with status {status}; check whether the address needs https://, \
                     and a proxy's limit on headers (nginx: large_client_header_buffers)"
                ));
            }
            (502 | 504, _) if self.is_upload => format!("the gateway may be down, or {LIMITS_ADVICE}"),
            (408 | 499 | 504, _) => TIME_ADVICE.to_owned(),
            (401 | 403 | 407, _) => "check the proxy's own sign-in and access rules".to_owned(),
            (200..=299, _) => "check the server address, and for a sign-in or maintenance page".to_owned(),
            _ => "check the server address, and that a gateway is running behind the proxy".to_owned(),
        };
        ApiError::Connection {
            server,
            cause: format!(
                "status {status} came from a proxy or another server, not from a gateway; {advice}"
            ),
            // With the other statuses, the proxy may have forwarded the request and replaced the response.
            reached: !matches!(status, 300..=399 | 401..=407 | 429),
        }
    }

    fn redirect(&self) -> Option<Url> {
        let location = self.headers.get(LOCATION).filter(|_| matches!(self.status, 300..=399))?;
        self.url.join(location.to_str().ok()?).ok()
    }

    fn is_https_version(&self, target: &Url) -> bool {
        self.url.scheme() == "http" && target.scheme() == "https" && target.path() == self.url.path()
    }
}

/// The query of a sign-in page may have secrets.
fn without_query(url: &Url) -> String {
    format!("{}{:.200}", url.origin().ascii_serialization(), url.path())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for pair in pairs {
            map.append(pair.0, pair.1.parse().unwrap());
        }
        map
    }

    fn error(status: u16, is_upload: bool, pairs: &[(&'static str, &str)]) -> ApiError {
        let url = Url::parse("http://files.test/api/nfs/files/a").unwrap();
        Foreign { url: &url, status, headers: &headers(pairs), is_upload }.error()
    }

    #[test]
    fn only_gateways_are_recognised() {
        let cache = ("cache-control", "no-store");
        let gateway_id = ("x-request-id", "0123456789abcdef");
        let proxy_id = ("x-request-id", "0123456789abcdef0123456789abcdef");
        assert!(is_from_gateway(&headers(&[proxy_id, (GATEWAY_MARK, "?1")])));
        assert!(is_from_gateway(&headers(&[cache, proxy_id, gateway_id])));
        assert!(!is_from_gateway(&headers(&[cache, proxy_id])));
        assert!(!is_from_gateway(&headers(&[gateway_id])));
    }

    #[test]
    fn foreign_responses_are_outages_without_a_code() {
        for status in [200, 204, 302, 401, 403, 404, 405, 409, 410, 412, 429, 499, 500, 502, 503, 504] {
            let error = error(status, false, &[]);
            assert!(error.is_transient() && error.code().is_none(), "{error:?}");
            assert_eq!(error.is_proxy_not_found(), status == 404, "{error:?}");
            assert!(!error.may_be_proxy_limit(), "{error:?}");
        }
        assert!(error(200, false, &[]).may_have_taken_effect());
        for status in [408, 413, 499, 502, 504] {
            assert!(error(status, true, &[]).may_be_proxy_limit(), "{status}");
        }
    }

    #[test]
    fn only_a_redirect_to_https_is_final() {
        let secure = error(308, false, &[("location", "https://files.test/api/nfs/files/a")]);
        assert!(matches!(secure, ApiError::Tls { .. }), "{secure:?}");
        let sign_in = error(302, false, &[("location", "https://sso.test/start?state=secret")]);
        assert!(
            sign_in.is_transient() && sign_in.to_string().contains("https://sso.test/start;"),
            "{sign_in}"
        );
    }
}
