#![no_main]

use hay_fuzz::listing::{check, seeds};

libfuzzer_sys::fuzz_target!(init: hay_fuzz::write_seeds(&seeds()), |input| { check(input); });
