//! How this binary was compiled.

/// Returns a warning if this binary is much slower than an installed one.
pub fn warning() -> Option<&'static str> {
    // scripts/cargo-quick.sh sets this variable.
    if option_env!("HAY_QUICK_BUILD").is_some() {
        Some(
            "this is a quick build, whose small requests are about three times slower; \
             `make install` builds an optimised hay",
        )
    } else if cfg!(debug_assertions) {
        Some("this is a debug build, which is several times slower; `make install` builds an optimised hay")
    } else {
        None
    }
}
