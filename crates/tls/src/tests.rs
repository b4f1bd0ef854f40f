//! Tests of loading, reloading and verifying certificates in real files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::ManualClock;
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use rustls::CertificateError;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};

use crate::client::Verifier;
use crate::limits::PEM_FILE_BYTES_MAX;
use crate::{CertificateFiles, Error, ReloadingCertificate, host_names};

const YEAR_S: u64 = 365 * 86_400;
/// The middle of 2030.
const NOW_S: u64 = 60 * YEAR_S + YEAR_S / 2;

struct Pair {
    der: CertificateDer<'static>,
    cert: String,
    key: String,
}

fn params(year: i32) -> CertificateParams {
    let mut params = CertificateParams::new(["files.example".to_owned(), "10.0.0.1".to_owned()]).unwrap();
    (params.not_before, params.not_after) = (date_time_ymd(year, 1, 1), date_time_ymd(year + 1, 1, 1));
    params
}

fn ca_params(year: i32) -> CertificateParams {
    let mut params = params(year);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

/// A self-signed certificate that is valid during `year`. It is marked as a CA, like those of OpenSSL.
fn pair(year: i32) -> Pair {
    let key = KeyPair::generate().unwrap();
    let certificate = ca_params(year).self_signed(&key).unwrap();
    Pair { der: certificate.der().clone(), cert: certificate.pem(), key: key.serialize_pem() }
}

fn write(dir: &Path, cert: &str, key: &str) -> CertificateFiles {
    fs::create_dir_all(dir).unwrap();
    let files = CertificateFiles { cert: dir.join("tls.crt"), key: dir.join("tls.key") };
    fs::write(&files.cert, cert).unwrap();
    fs::write(&files.key, key).unwrap();
    files
}

fn load(files: &CertificateFiles) -> Result<Arc<ReloadingCertificate>, Error> {
    ReloadingCertificate::load(files.clone(), "test", ManualClock::at(NOW_S * 1000))
}

#[test]
fn unusable_files_are_named_and_never_quoted() {
    let dir = tempfile::tempdir().unwrap();
    let (good, other, expired, future) = (pair(2030), pair(2030), pair(2028), pair(2031));
    let large = " ".repeat(PEM_FILE_BYTES_MAX as usize + 1);
    let block = |label: &str| format!("-----BEGIN {label}-----\nAAAA\n-----END {label}-----\n");
    let cases: [(&str, &str, &str); 11] = [
        (&expired.cert, &expired.key, "tls.crt expired at 2029-01-01"),
        (&future.cert, &future.key, "tls.crt is not valid before 2031-01-01"),
        (&good.cert, &other.key, "tls.key does not match"),
        ("", &good.key, "tls.crt contains no certificate"),
        (&good.key, &good.cert, "tls.crt contains no certificate"),
        (&good.cert[..200], &good.key, "tls.crt contains a certificate that is truncated"),
        (&block("CERTIFICATE"), &good.key, "tls.crt contains a certificate that is truncated"),
        (&large, &good.key, "tls.crt is larger than"),
        (&good.cert, &block("ENCRYPTED PRIVATE KEY"), "tls.key contains no private key"),
        (&good.cert, &block("PRIVATE KEY"), "tls.key is corrupt"),
        (&good.cert, &good.key.replace('\n', ""), "tls.key is corrupt"),
    ];
    for (cert, key, expected) in cases {
        let message = load(&write(dir.path(), cert, key)).unwrap_err().to_string();
        assert!(message.contains(expected), "{message}");
        assert!(!message.contains(good.key.lines().nth(1).unwrap()), "{message}");
    }
    let files = write(dir.path(), &good.cert, &good.key);
    for key in [dir.path().join("missing"), dir.path().to_owned()] {
        let error = load(&CertificateFiles { key: key.clone(), ..files.clone() }).unwrap_err();
        assert!(matches!(&error, Error::Unreadable { path, .. } if *path == key), "{error}");
    }
}

#[test]
fn one_file_from_windows_can_hold_chain_and_key() {
    let dir = tempfile::tempdir().unwrap();
    let (leaf, intermediate) = (pair(2030), pair(2030));
    let text = format!("\u{feff}{}\u{feff}{}\u{feff}{}", leaf.cert, intermediate.cert, leaf.key);
    let cert = write(dir.path(), &text.replace('\n', "\r\n"), "").cert;
    let loaded = load(&CertificateFiles { key: cert.clone(), cert }).unwrap();
    assert_eq!(loaded.current().cert, [leaf.der, intermediate.der]);
}

#[test]
fn old_certificate_stays_until_both_files_are_replaced() {
    let dir = tempfile::tempdir().unwrap();
    let (old, new) = (pair(2030), pair(2030));
    let files = write(dir.path(), &old.cert, &old.key);
    let loaded = load(&files).unwrap();
    assert!(!loaded.reload().unwrap());
    fs::write(&files.cert, &new.cert).unwrap();
    assert!(matches!(loaded.reload(), Err(Error::Mismatched { .. })));
    fs::remove_file(&files.key).unwrap();
    assert!(matches!(loaded.reload(), Err(Error::Unreadable { .. })));
    assert_eq!(loaded.current().cert, [old.der]);
    fs::write(&files.key, &new.key).unwrap();
    assert!(loaded.reload().unwrap());
    assert_eq!(loaded.current().cert, [new.der]);
    assert!(!loaded.reload().unwrap());
}

#[test]
fn swapped_symbolic_link_is_followed() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let (old, new) = (pair(2030), pair(2030));
    write(&at("old"), &old.cert, &old.key);
    symlink("old", at("..data")).unwrap();
    symlink("..data/tls.crt", at("tls.crt")).unwrap();
    symlink("..data/tls.key", at("tls.key")).unwrap();
    let loaded = load(&CertificateFiles { cert: at("tls.crt"), key: at("tls.key") }).unwrap();
    write(&at("new"), &new.cert, &new.key);
    symlink("new", at("..data_tmp")).unwrap();
    fs::rename(at("..data_tmp"), at("..data")).unwrap();
    assert!(loaded.reload().unwrap());
    assert_eq!(loaded.current().cert, [new.der]);
}

#[test]
fn unchanged_files_are_judged_by_the_current_time() {
    let dir = tempfile::tempdir().unwrap();
    let (old, next, clock) = (pair(2030), pair(2031), ManualClock::at(NOW_S * 1000));
    let files = write(dir.path(), &old.cert, &old.key);
    let loaded = ReloadingCertificate::load(files, "test", clock.clone()).unwrap();
    write(dir.path(), &next.cert, &next.key);
    assert!(matches!(loaded.reload(), Err(Error::NotYetValid { .. })));
    clock.advance(Duration::from_secs(YEAR_S));
    assert!(loaded.reload().unwrap());
    clock.advance(Duration::from_secs(YEAR_S));
    assert!(matches!(loaded.reload(), Err(Error::Expired { .. })));
    assert_eq!(loaded.current().cert, [next.der]);
}

#[test]
fn server_must_be_listed_or_issued_and_match_name_and_time() {
    let dir = tempfile::tempdir().unwrap();
    let (listed, unlisted) = (pair(2030), pair(2030));
    let issue = |by: &Pair| {
        let issuer = Issuer::new(ca_params(2030), KeyPair::from_pem(&by.key).unwrap());
        params(2030).signed_by(&KeyPair::generate().unwrap(), &issuer).unwrap().der().clone()
    };
    let verifier = Verifier::new(Some(&write(dir.path(), &listed.cert, "").cert)).unwrap();
    let refusal = |certificate: &CertificateDer<'_>, name: &str, now_s| {
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now_s));
        match verifier.verify_server_cert(certificate, &[], &ServerName::try_from(name).unwrap(), &[], now) {
            Ok(_) => None,
            Err(rustls::Error::InvalidCertificate(error)) => Some(error),
            Err(other) => panic!("{other}"),
        }
    };
    for trusted in [&listed.der, &issue(&listed)] {
        assert_eq!(host_names(trusted), ["files.example", "10.0.0.1"]);
        assert_eq!(refusal(trusted, "files.example", NOW_S), None);
        assert_eq!(refusal(trusted, "10.0.0.1", NOW_S), None);
        let wrong_name = refusal(trusted, "other.example", NOW_S);
        assert!(matches!(wrong_name, Some(CertificateError::NotValidForNameContext { .. })));
        let late = refusal(trusted, "files.example", NOW_S + YEAR_S);
        assert!(matches!(late, Some(CertificateError::ExpiredContext { .. })));
        let early = refusal(trusted, "files.example", NOW_S - YEAR_S);
        assert!(matches!(early, Some(CertificateError::NotValidYetContext { .. })));
    }
    for untrusted in [&unlisted.der, &issue(&unlisted)] {
        assert!(refusal(untrusted, "files.example", NOW_S).is_some());
    }
}
