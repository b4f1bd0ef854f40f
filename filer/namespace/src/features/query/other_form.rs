//! Adds to "not found" the path that differs only in its Unicode form. macOS often stores decomposed accents, and a
//! keyboard types composed ones.

use hay_common::error::{ErrorCode, Failure};
use hay_metadata::undo::Address;
use unicode_normalization::UnicodeNormalization;

use super::{ChunkRange, resolve_exact};
use crate::access::permissions::is_hidden_denial;
use crate::command::Caller;
use crate::limits::OTHER_FORMS_MAX;
use crate::rows::{Refusal, Rows};

/// Returns `refusal`, with a hint if it is `not_found` and another form of `path` exists. Each form is looked up
/// with the caller's access, so the hint reveals only what the caller could have asked for.
pub(super) fn with_hint(rows: &dyn Rows, caller: Caller, path: &str, refusal: Refusal) -> Refusal {
    let Refusal::Failure(failure) = &refusal else { return refusal };
    if failure.code != ErrorCode::NotFound || path.is_ascii() || is_hidden_denial(failure) {
        return refusal;
    }
    // Without the slash, one lookup finds a file or a directory.
    for other in other_forms(path.trim_end_matches('/')) {
        match resolve_exact(rows, caller, &other, ChunkRange::default(), &|_| ()) {
            Ok(_) | Err(Refusal::Failure(Failure { code: ErrorCode::IsDirectory, .. })) => {
                let shown = Address::parse(&other).original;
                let hint = "exists, and differs only in its Unicode form; copy that name";
                let message = format!("{}; \"{}\" {hint}", failure.message, shown.as_str());
                return Failure::new(ErrorCode::NotFound, message).into();
            }
            Err(Refusal::Failure(_)) => {}
            Err(other) => return other,
        }
    }
    refusal
}

/// The path in each form, and then with a form for each name, because different programs may have created them.
fn other_forms(path: &str) -> Vec<String> {
    let mut mixed = vec![String::new()];
    for name in path.split_inclusive('/') {
        let mut forms: Vec<String> = vec![name.nfc().collect(), name.nfd().collect()];
        forms.dedup();
        let longer = mixed.iter().flat_map(|start| forms.iter().map(move |form| format!("{start}{form}")));
        mixed = longer.take(OTHER_FORMS_MAX).collect();
    }
    let decomposed: String = path.nfd().collect();
    mixed.retain(|other| *other != decomposed);
    mixed.insert(0, decomposed);
    mixed.retain(|other| other != path);
    mixed
}
