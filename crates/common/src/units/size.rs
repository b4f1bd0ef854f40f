//! Parses sizes and transfer rates.

use std::num::NonZeroU32;
use std::str::FromStr;

use super::UnitError;

/// The letter, decimal name and binary name of each prefix, in rising order.
const PREFIXES: [(&str, &str, &str); 6] = [
    ("k", "kilo", "kibi"),
    ("m", "mega", "mebi"),
    ("g", "giga", "gibi"),
    ("t", "tera", "tebi"),
    ("p", "peta", "pebi"),
    ("e", "exa", "exbi"),
];

/// Parses a size in bytes, in any letter case: `4096` or `1e9`; `4k`, `500Mi` or `1.5 GiB` (powers of 1,024);
/// `4kB`, `1.5TB` or `2 gigabytes` (powers of 1,000).
///
/// # Errors
/// Fails if the text is malformed, or the size is negative or overflows 64 bits.
pub fn parse_size(text: &str) -> Result<u64, UnitError> {
    let malformed = || UnitError::Size(text.to_owned());
    let too_large = || UnitError::TooLarge(text.to_owned(), "size");
    let lower = text.trim().to_ascii_lowercase().replace('_', "");
    let number = lower.trim_end_matches(|c: char| c.is_alphabetic() || c.is_whitespace());
    let unit =
        lower.strip_prefix(number).and_then(|unit| unit_bytes(unit.trim_start())).ok_or_else(malformed)?;
    // A float is not exact from 2^53 on.
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(unit).ok_or_else(too_large);
    }
    let bytes = number.parse::<f64>().map_err(|_| malformed())? * unit as f64;
    if bytes.is_sign_negative() {
        Err(UnitError::Negative(text.to_owned(), "size"))
    } else if bytes >= u64::MAX as f64 {
        Err(too_large())
    } else if unit == 1 && bytes.fract() != 0.0 {
        // For a fraction of a byte, the unit was most likely forgotten.
        Err(malformed())
    } else {
        Ok(bytes as u64)
    }
}

fn unit_bytes(unit: &str) -> Option<u64> {
    let without_bytes = ["bytes", "byte", "b"].into_iter().find_map(|word| unit.strip_suffix(word));
    let prefix = without_bytes.unwrap_or(unit);
    if prefix.is_empty() {
        return Some(1);
    }
    PREFIXES.into_iter().zip(1..).find_map(|((letter, decimal, binary), power)| {
        let is_decimal = without_bytes.is_some() && (prefix == letter || prefix == decimal);
        let is_binary = prefix == letter || prefix == binary || prefix.strip_suffix('i') == Some(letter);
        let base: u64 = if is_decimal { 1_000 } else { 1_024 };
        (is_decimal || is_binary).then(|| base.pow(power))
    })
}

/// Parses a rate in bytes per second: a [size](parse_size), optionally followed by `/s`.
pub fn parse_rate(text: &str) -> Result<u64, UnitError> {
    let trimmed = text.trim();
    parse_size(["/s", "/S", "/sec"].into_iter().find_map(|per| trimmed.strip_suffix(per)).unwrap_or(text))
}

/// Parses a setting that counts MiB: a whole number of them, or a [size](parse_size) with a unit, which is
/// rounded up.
pub fn parse_mebibytes<T: FromStr>(text: &str) -> Result<T, UnitError> {
    let mebibytes = match super::has_unit(text) {
        true => parse_size(text)?.div_ceil(1 << 20).to_string(),
        false => text.trim().to_owned(),
    };
    mebibytes.parse().map_err(|_| UnitError::Mebibytes(text.to_owned()))
}

/// Like [`parse_mebibytes`], but refuses 0.
pub fn parse_positive_mebibytes(text: &str) -> Result<u32, UnitError> {
    parse_mebibytes(text).map(NonZeroU32::get)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_parse() {
        for (text, bytes) in [
            ("0", 0),
            ("4096", 4096),
            ("4KiB", 4096),
            ("4k", 4096),
            ("4kB", 4000),
            ("64 MiB", 64 << 20),
            ("1.5 gib", 3 << 29),
            ("1.1KiB", 1126),
            (".5k", 512),
            ("3T", 3 << 40),
            ("1.5TB", 1_500_000_000_000),
            ("7 b", 7),
            ("500Mi", 500 << 20),
            ("1E", 1 << 60),
            ("1e9", 1_000_000_000),
            ("1.5E+3", 1_500),
            ("1e3Ki", 1_024_000),
            ("+1_000 bytes", 1_000),
            ("2 Gigabytes", 2_000_000_000),
            ("1 mebibyte", 1 << 20),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn refusals_name_their_cause() {
        for text in ["", "KiB", "1.5.1GiB", "1.5", "0.5 B", "4XiB", "1e-1", "1,5GB", "nan", "10 Mbit", "1é"]
        {
            assert_eq!(parse_size(text), Err(UnitError::Size(text.to_owned())));
        }
        for text in ["99999999999TiB", "16EiB", "18446744073709551616", "1e400", &"9".repeat(60)] {
            assert_eq!(parse_size(text), Err(UnitError::TooLarge(text.to_owned(), "size")));
        }
        assert_eq!(parse_size("-1G"), Err(UnitError::Negative("-1G".to_owned(), "size")));
    }

    #[test]
    fn rates_and_mebibytes_take_sizes() {
        assert_eq!((parse_rate("10MB/s"), parse_rate("1k")), (Ok(10_000_000), Ok(1024)));
        assert_eq!(["64", "1Gi", "1MB"].map(parse_positive_mebibytes), [Ok(64), Ok(1024), Ok(1)]);
        for text in ["0", "0GiB", "1.5", "-1", "1e9", "1EiB"] {
            assert!(parse_positive_mebibytes(text).is_err(), "{text}");
        }
    }
}
