//! Lets libFuzzer look for an input of which [`kelson_fuzz::loader`] does not hold.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| kelson_fuzz::loader(input));
