//! Tests token validation and issuer outages against an issuer on loopback.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::FutureExt;
use hay_common::clock::{Clock, ManualClock, SystemClock};
use ring::rand::SystemRandom;
use ring::signature::{
    Ed25519KeyPair, KeyPair, RSA_PKCS1_SHA256, RSA_PSS_SHA256, RsaEncoding, RsaKeyPair,
    RsaPublicKeyComponents,
};
use ring::{digest, hmac};
use serde_json::{Value, json};

use super::issuer::{Behaviour, Issuer, encoded, message};
use super::*;
use crate::limits::{OIDC_DOCUMENT_BYTES_MAX, OIDC_ISSUERS_MAX};

const AUDIENCE: &str = "haystore";

/// Returns a verifier for this issuer's tokens, with a manual clock.
fn issuers(issuer: &Issuer, algorithms: &[Algorithm]) -> (Issuers, Arc<ManualClock>) {
    let clock = ManualClock::at(SystemClock::shared().wall_ms());
    let config = OidcConfig::new(&[issuer.name()], &[AUDIENCE.to_owned()], algorithms.to_vec()).unwrap();
    let shared: SharedClock = clock.clone();
    (Issuers::new(&config, &shared), clock)
}

async fn error_code(issuers: &Issuers, token: &str) -> ErrorCode {
    match issuers.verify(token).await {
        Err(failure) => {
            assert!(!failure.message.contains(token), "{failure}");
            failure.code
        }
        Ok(found) => panic!("{token} was accepted as {found:?}"),
    }
}

/// Returns a copy of `object` with one field set, or removed if `value` is null.
fn with_field(object: &Value, name: &str, value: Value) -> Value {
    let mut changed = object.clone();
    match value {
        Value::Null => drop(changed.as_object_mut().unwrap().remove(name)),
        value => changed[name] = value,
    }
    changed
}

#[tokio::test]
async fn only_valid_tokens_yield_an_identity() {
    let issuer = Issuer::start();
    let (issuers, clock) = issuers(&issuer, &Algorithm::ALL);
    let (head, claims) = (issuer.head(), issuer.claims("ann", AUDIENCE));
    let identity_hash = Identity { issuer: issuer.name(), subject: "ann".to_owned() }.token_hash();
    let expires_ms = claims["exp"].as_u64().unwrap() * 1_000 + 60_000;
    let now = clock.wall_ms() as f64 / 1_000.0;
    for (name, good) in [
        ("aud", json!(["other", AUDIENCE])),
        ("nbf", json!(now + 50.0)),
        ("iat", Value::Null),
        ("more", json!({ "groups": ["a"] })),
    ] {
        let token = issuer.sign(&head, &with_field(&claims, name, good));
        assert_eq!(issuers.verify(&token).await, Ok(Some((identity_hash, expires_ms))), "{name}");
    }
    for typ in ["at+jwt", "application/at+jwt", "Application/AT+JWT", "application/jwt"] {
        let token = issuer.sign(&with_field(&head, "typ", json!(typ)), &claims);
        assert_eq!(issuers.verify(&token).await, Ok(Some((identity_hash, expires_ms))), "{typ}");
    }
    let without_kid = issuer.sign(&with_field(&head, "kid", Value::Null), &claims);
    assert_eq!(issuers.verify(&without_kid).await, Ok(Some((identity_hash, expires_ms))));
    assert_eq!(issuers.verify("hay_0123").await, Ok(None), "an API key is not an external token");

    for (name, bad) in [
        ("iss", json!(format!("{}/", issuer.name()))),
        ("iss", json!("https://id.example")),
        ("iss", Value::Null),
        ("sub", Value::Null),
        ("sub", json!(7)),
        ("aud", json!("other")),
        ("aud", json!([])),
        ("aud", Value::Null),
        ("exp", json!(now - 61.0)),
        ("exp", json!("never")),
        ("exp", json!(-1e300)),
        ("exp", Value::Null),
        ("nbf", json!(now + 70.0)),
        ("nbf", json!("soon")),
        ("iat", json!(now + 3_600.0)),
        ("events", json!({ "http://schemas.openid.net/event/backchannel-logout": {} })),
    ] {
        let token = issuer.sign(&head, &with_field(&claims, name, bad.clone()));
        assert_eq!(error_code(&issuers, &token).await, ErrorCode::Unauthenticated, "{name}: {bad}");
    }
    for (name, bad) in [
        ("alg", json!("RS256")),
        ("alg", json!("es256")),
        ("alg", json!("HS256")),
        ("alg", json!("none")),
        ("alg", Value::Null),
        ("kid", json!("another")),
        ("typ", json!("logout+jwt")),
        ("typ", json!("application/logout+jwt")),
        ("typ", json!("text/at+jwt")),
        ("crit", json!(["exp"])),
    ] {
        let token = issuer.sign(&with_field(&head, name, bad.clone()), &claims);
        assert_eq!(error_code(&issuers, &token).await, ErrorCode::Unauthenticated, "{name}: {bad}");
    }

    let good = issuer.token("ann", AUDIENCE);
    let (signed, signature) = good.rsplit_once('.').unwrap();
    let other = message(&head, &issuer.claims("eve", AUDIENCE));
    let padded = format!("{good}=");
    let long = issuer.sign(&head, &with_field(&claims, "more", json!("x".repeat(OIDC_TOKEN_BYTES_MAX))));
    for bad in [
        &format!("{other}.{signature}"),
        &format!("{signed}."),
        signed,
        &format!("{good}.{signature}"),
        &padded,
        &long,
        ".",
        "..",
        "a.b.c",
    ] {
        assert_eq!(error_code(&issuers, bad).await, ErrorCode::Unauthenticated, "{bad}");
    }
    for at in (0..good.len()).step_by(7) {
        let mut changed = good.clone().into_bytes();
        changed[at] = if changed[at] == b'A' { b'B' } else { b'A' };
        let changed = String::from_utf8(changed).unwrap();
        assert_eq!(error_code(&issuers, &changed).await, ErrorCode::Unauthenticated, "character {at}");
    }
}

#[tokio::test]
async fn excessive_clock_skew_is_rejected() {
    let issuer = Issuer::start();
    let (issuers, clock) = issuers(&issuer, &[Algorithm::Es256]);
    let (now_ms, token) = (clock.wall_ms(), issuer.token("ann", AUDIENCE));
    for (off_by_s, is_valid) in [(-3_600_i64, false), (-50, true), (0, true), (3_500, true), (3_700, false)] {
        clock.set_wall_ms(now_ms.saturating_add_signed(off_by_s * 1_000));
        assert_eq!(issuers.verify(&token).await.is_ok(), is_valid, "{off_by_s} s");
    }
}

/// An RSA key that can be published under an ID and sign tokens.
struct Rsa(RsaKeyPair);

impl Rsa {
    fn new() -> Self {
        let key = include_bytes!("rsa-key-for-tests.der");
        Self(RsaKeyPair::from_der(key).unwrap())
    }

    fn jwk(&self, id: &str) -> Value {
        let public: RsaPublicKeyComponents<Vec<u8>> = self.0.public().into();
        json!({ "kty": "RSA", "kid": id, "n": encoded(public.n), "e": encoded(public.e) })
    }

    fn sign(&self, padding: &'static dyn RsaEncoding, head: &Value, claims: &Value) -> String {
        let message = message(head, claims);
        let mut signature = vec![0; self.0.public().modulus_len()];
        self.0.sign(padding, &SystemRandom::new(), message.as_bytes(), &mut signature).unwrap();
        format!("{message}.{}", encoded(signature))
    }
}

#[tokio::test]
async fn token_cannot_choose_its_algorithm() {
    let (issuer, rsa) = (Issuer::start(), Rsa::new());
    let ed25519_key = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).unwrap();
    let ed25519_key = Ed25519KeyPair::from_pkcs8(ed25519_key.as_ref()).unwrap();
    let public = encoded(ed25519_key.public_key());
    issuer.publish(json!({ "kty": "OKP", "crv": "Ed25519", "kid": "edwards", "x": public }));
    issuer.publish(rsa.jwk("rsa"));
    issuer.publish(with_field(&rsa.jwk("pss"), "alg", json!("PS256")));
    issuer.publish(with_field(&rsa.jwk("encrypts"), "use", json!("enc")));
    issuer.publish(with_field(&rsa.jwk("wraps"), "key_ops", json!(["wrapKey"])));
    // A symmetric key that the issuer publishes by mistake must be ignored.
    issuer.publish(json!({ "kty": "oct", "kid": "secret", "alg": "HS256", "k": encoded("secret") }));
    let (any_algorithm, _) = issuers(&issuer, &Algorithm::ALL);
    let claims = issuer.claims("ann", AUDIENCE);
    let head = |alg: &str, kid: &str| json!({ "alg": alg, "kid": kid });
    let ed25519_token = message(&head("EdDSA", "edwards"), &claims);
    let ed25519_token = format!("{ed25519_token}.{}", encoded(ed25519_key.sign(ed25519_token.as_bytes())));
    let good = [
        ed25519_token,
        rsa.sign(&RSA_PKCS1_SHA256, &head("RS256", "rsa"), &claims),
        rsa.sign(&RSA_PSS_SHA256, &head("PS256", "pss"), &claims),
        issuer.token("ann", AUDIENCE),
    ];
    for token in &good {
        assert!(matches!(any_algorithm.verify(token).await, Ok(Some(_))), "{token}");
    }

    // Try HMAC with the public keys as the secret.
    let modulus = rsa.jwk("rsa")["n"].as_str().unwrap().to_owned();
    let hmac_token = |secret: &[u8], kid: &str| {
        let message = message(&head("HS256", kid), &claims);
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        format!("{message}.{}", encoded(hmac::sign(&key, message.as_bytes())))
    };
    let unsigned = message(&head("none", "rsa"), &claims);
    let hashed = encoded(digest::digest(&digest::SHA256, unsigned.as_bytes()));
    for bad in [
        hmac_token(modulus.as_bytes(), "rsa"),
        hmac_token(public.as_bytes(), "edwards"),
        hmac_token(b"secret", "secret"),
        format!("{unsigned}."),
        format!("{unsigned}.{hashed}"),
        rsa.sign(&RSA_PKCS1_SHA256, &head("ES256", "rsa"), &claims),
        rsa.sign(&RSA_PKCS1_SHA256, &head("RS256", "first"), &claims),
        rsa.sign(&RSA_PKCS1_SHA256, &head("RS256", "pss"), &claims),
        rsa.sign(&RSA_PKCS1_SHA256, &head("RS256", "encrypts"), &claims),
        rsa.sign(&RSA_PKCS1_SHA256, &head("RS256", "wraps"), &claims),
        rsa.sign(&RSA_PSS_SHA256, &head("PS256", "rsa"), &claims),
        rsa.sign(&RSA_PSS_SHA256, &head("RS256", "rsa"), &claims),
        issuer.sign(&head("ES256", "rsa"), &claims),
        issuer.sign(&head("RS256", "first"), &claims),
    ] {
        assert_eq!(error_code(&any_algorithm, &bad).await, ErrorCode::Unauthenticated, "{bad}");
    }

    // Algorithms that are not configured are rejected, whatever the issuer publishes.
    let (es256_only, _) = issuers(&issuer, &[Algorithm::Es256]);
    for (n, token) in good.iter().enumerate() {
        assert_eq!(es256_only.verify(token).await.is_ok(), n == 3, "{token}");
    }
}

#[tokio::test]
async fn unknown_key_fetches_are_rate_limited() {
    let mut issuer = Issuer::start();
    let (issuers, clock) = issuers(&issuer, &[Algorithm::Es256]);
    let first = issuer.token("ann", AUDIENCE);
    assert!(issuers.verify(&first).await.is_ok());
    assert!(issuers.verify(&first).await.is_ok());
    assert_eq!(issuer.key_requests(), 1);
    clock.advance(OIDC_FETCH_INTERVAL_MIN);
    issuer.rotate("second");
    let second = issuer.token("ann", AUDIENCE);
    assert!(issuers.verify(&second).await.is_ok());
    // A key that is no longer published is no longer accepted.
    assert_eq!(error_code(&issuers, &first).await, ErrorCode::Unauthenticated);
    let head = with_field(&issuer.head(), "kid", json!("made up"));
    let forged = issuer.sign(&head, &issuer.claims("ann", AUDIENCE));
    for result in join_all((0..20).map(|_| issuers.verify(&forged))).await {
        assert_eq!(result.unwrap_err().code, ErrorCode::Unauthenticated);
    }
    assert_eq!(issuer.key_requests(), 2);
    clock.advance(OIDC_FETCH_INTERVAL_MIN);
    assert_eq!(error_code(&issuers, &forged).await, ErrorCode::Unauthenticated);
    assert_eq!(issuer.key_requests(), 3);
}

#[tokio::test]
async fn new_key_is_found_after_forged_key_ids() {
    let mut issuer = Issuer::start();
    let (issuers, clock) = issuers(&issuer, &[Algorithm::Es256]);
    let forged =
        issuer.sign(&with_field(&issuer.head(), "kid", json!("made up")), &issuer.claims("eve", AUDIENCE));
    assert_eq!(error_code(&issuers, &forged).await, ErrorCode::Unauthenticated);
    issuer.rotate("second");
    clock.advance(Duration::from_millis(1));
    let new = issuer.token("ann", AUDIENCE);
    let (others, found) =
        futures::join!(join_all((0..20).map(|_| issuers.verify(&forged))), issuers.verify(&new));
    assert!(matches!(found, Ok(Some(_))), "{found:?}");
    assert!(others.iter().all(Result::is_err));
    assert_eq!(issuer.key_requests(), 2, "all waiters share one fetch");
}

#[tokio::test]
async fn cached_keys_survive_an_issuer_outage() {
    let mut issuer = Issuer::start();
    let (issuers, clock) = issuers(&issuer, &[Algorithm::Es256]);
    let cached_key_token = issuer.token("ann", AUDIENCE);
    assert!(issuers.verify(&cached_key_token).await.is_ok());
    issuer.rotate("second");
    let new_key_token = issuer.token("ann", AUDIENCE);
    let ok =
        |body: &str| Behaviour::RawResponse(format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{body}"));
    let redirect_headers = format!("location: {}/keys\r\ncontent-length: 0", issuer.name());
    let document = |name: &str, keys: &str| ok(&json!({ "issuer": name, "jwks_uri": keys }).to_string());
    for (behaviour, reason) in [
        (Behaviour::Down, "does not answer"),
        (Behaviour::RawResponse(format!("HTTP/1.1 302 Found\r\n{redirect_headers}\r\n\r\n")), "returned 302"),
        (document("https://id.example", "https://id.example/keys"), "names the issuer"),
        (document(&issuer.name(), "http://id.example/keys"), "must use HTTPS"),
        (ok(&" ".repeat(OIDC_DOCUMENT_BYTES_MAX + 1)), "more than"),
        (ok("{}"), "cannot parse"),
    ] {
        issuer.set_behaviour(behaviour);
        let error = fetch::keys(&issuer.name(), &CaBundle::default(), None).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
        clock.advance(OIDC_FETCH_INTERVAL_MIN);
        for _ in 0..2 {
            assert_eq!(error_code(&issuers, &new_key_token).await, ErrorCode::Unavailable, "{reason}");
        }
        assert!(issuers.verify(&cached_key_token).await.is_ok());
    }
    // Cached keys do expire. Otherwise a key's thief could block the issuer to hide its withdrawal.
    let now_ms = clock.wall_ms();
    clock.advance(OIDC_KEYS_TTL);
    clock.set_wall_ms(now_ms);
    assert_eq!(error_code(&issuers, &cached_key_token).await, ErrorCode::Unavailable);
}

#[tokio::test]
async fn empty_key_set_withdraws_all_keys() {
    let issuer = Issuer::start();
    let (issuers, _) = issuers(&issuer, &[Algorithm::Es256]);
    let token = issuer.token("ann", AUDIENCE);
    assert!(issuers.verify(&token).await.is_ok());
    // One body serves as both the discovery document and the key set.
    let empty_key_set =
        json!({ "issuer": issuer.name(), "jwks_uri": format!("{}/keys", issuer.name()), "keys": [] });
    issuer.set_behaviour(Behaviour::RawResponse(format!(
        "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{empty_key_set}"
    )));
    issuers.all[0].refresh().await;
    assert_eq!(error_code(&issuers, &token).await, ErrorCode::Unauthenticated);
}

/// The paused clock advances automatically when all tasks wait.
#[tokio::test(start_paused = true)]
async fn silent_issuer_times_out() {
    let issuer = Issuer::start();
    issuer.set_behaviour(Behaviour::Silent);
    let (issuers, _) = issuers(&issuer, &[Algorithm::Es256]);
    let token = issuer.token("ann", AUDIENCE);
    assert_eq!(error_code(&issuers, &token).await, ErrorCode::Unavailable);
}

#[tokio::test]
async fn disconnect_does_not_cancel_a_shared_fetch() {
    let issuer = Issuer::start();
    let (issuers, _) = issuers(&issuer, &[Algorithm::Es256]);
    let token = issuer.token("ann", AUDIENCE);
    let mut first = Box::pin(issuers.verify(&token));
    assert!(first.as_mut().now_or_never().is_none());
    drop(first);
    assert!(issuers.verify(&token).await.is_ok());
    assert_eq!(issuer.key_requests(), 1);
}

#[test]
fn issuer_configuration_is_validated() {
    let config = |issuers: &[&str], audiences: &[&str]| {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        OidcConfig::new(&owned(issuers), &owned(audiences), vec![Algorithm::Rs256])
            .map(|config| config.issuers)
    };
    let entry = |issuer: &str, audiences: &[&str]| {
        (issuer.to_owned(), audiences.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
    };
    let (one, other) = ("https://id.example/realm", "http://127.0.0.1:1");
    assert_eq!(config(&[], &[]), Ok(vec![]));
    assert_eq!(config(&[one, other], &["a"]), Ok(vec![entry(one, &["a"]), entry(other, &["a"])]));
    assert_eq!(
        config(&[one, other, one], &["a", "b", "c"]).unwrap(),
        [entry(one, &["a", "c"]), entry(other, &["b"])]
    );
    let wrong: [(&[&str], &[&str]); 4] =
        [(&[one], &[]), (&[], &["a"]), (&[one], &["a", "b"]), (&[one], &[""])];
    for (issuers, audiences) in wrong {
        let error = config(issuers, audiences);
        assert_eq!(error, Err(OidcConfigError::Audiences(issuers.len(), audiences.len())));
    }
    for remote_issuer in ["http://id.example", "http://10.0.0.1", "ftp://localhost", "id.example", ""] {
        assert_eq!(config(&[remote_issuer], &["a"]), Err(OidcConfigError::Address(remote_issuer.to_owned())));
    }
    let many: Vec<String> = (0..=OIDC_ISSUERS_MAX).map(|n| format!("https://{n}.example")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    assert_eq!(config(&many, &["a"]), Err(OidcConfigError::TooMany));
}

#[tokio::test]
async fn nonstandard_rsa_encodings_are_accepted() {
    let (issuer, rsa) = (Issuer::start(), Rsa::new());
    let RsaPublicKeyComponents::<Vec<u8>> { n, e } = rsa.0.public().into();
    let with_sign_byte = |bytes: &[u8]| encoded([&[0], bytes].concat());
    let keys = [
        ("zero before n", "n", with_sign_byte(&n)),
        ("zero before e", "e", with_sign_byte(&e)),
        ("standard base64", "n", BASE64_STANDARD.encode(&n)),
        ("1024 bits", "n", encoded(&n[..128])),
    ];
    for (id, field, value) in &keys {
        issuer.publish(with_field(&rsa.jwk(id), field, json!(value)));
    }
    let (issuers, _) = issuers(&issuer, &[Algorithm::Rs256]);
    let claims = issuer.claims("ann", AUDIENCE);
    let token = |id| rsa.sign(&RSA_PKCS1_SHA256, &json!({ "alg": "RS256", "kid": id }), &claims);
    for (id, ..) in &keys[..3] {
        assert!(matches!(issuers.verify(&token(*id)).await, Ok(Some(_))), "{id}");
    }
    let error = issuers.verify(&token("1024 bits")).await.unwrap_err();
    assert!(error.message.contains("2048 to 8192 bits"), "{error}");
}

#[tokio::test]
async fn key_file_replaces_discovery_and_is_reread() {
    let (issuer, other, rsa) = (Issuer::start(), Issuer::start(), Rsa::new());
    let file = tempfile::NamedTempFile::new().unwrap();
    let publish = |id| std::fs::write(&file, json!({ "keys": [rsa.jwk(id)] }).to_string()).unwrap();
    publish("old");
    let config =
        OidcConfig::new(&[other.name(), issuer.name()], &[AUDIENCE.to_owned()], Algorithm::ALL.to_vec());
    let config =
        config.unwrap().with_key_file(&format!("{}={}", issuer.name(), file.path().display())).unwrap();
    let clock = ManualClock::at(SystemClock::shared().wall_ms());
    let issuers = Issuers::new(&config, &(clock.clone() as SharedClock));
    let token = |id, claimed_issuer: &Issuer| {
        rsa.sign(
            &RSA_PKCS1_SHA256,
            &json!({ "alg": "RS256", "kid": id }),
            &claimed_issuer.claims("ann", AUDIENCE),
        )
    };
    assert!(matches!(issuers.verify(&token("old", &issuer)).await, Ok(Some(_))));
    // The file's keys are not valid for the other issuer, which still uses discovery.
    assert_eq!(error_code(&issuers, &token("old", &other)).await, ErrorCode::Unauthenticated);
    assert!(matches!(issuers.verify(&other.token("ann", AUDIENCE)).await, Ok(Some(_))));
    publish("new");
    clock.advance(OIDC_FETCH_INTERVAL_MIN);
    assert!(matches!(issuers.verify(&token("new", &issuer)).await, Ok(Some(_))));
    assert_eq!(error_code(&issuers, &token("old", &issuer)).await, ErrorCode::Unauthenticated);
    assert_eq!(issuer.key_requests(), 0);

    let file_path = file.path().to_str().unwrap();
    assert!(matches!(config.clone().with_key_file(file_path), Err(OidcConfigError::KeyFileIssuer(_))));
    let twice = config.with_key_file(&format!("{}={file_path}", issuer.name()));
    assert!(matches!(twice, Err(OidcConfigError::KeyFileIssuer(_))));
}
