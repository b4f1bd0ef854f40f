#![no_main]

use hay_fuzz::iam::{check, seeds};

libfuzzer_sys::fuzz_target!(init: hay_fuzz::write_seeds(&seeds()), |input| { check(input); });
