#![no_main]

use hay_fuzz::environment::{check, seeds};

libfuzzer_sys::fuzz_target!(init: hay_fuzz::write_seeds(&seeds()), |input| { check(input); });
