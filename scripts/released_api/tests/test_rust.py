"""Records a small crate that has one module for each case, and checks its changed version."""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from .. import rust_check, rust_probes, rustdoc

STRUCT = "pub struct S { pub a: u32 }"
ENUM = "pub enum E { A, B }"
TRAIT = "pub trait T { fn a(&self); }"
PAGE = "pub struct S<A = u8> { pub a: Vec<A>, pub next: Option<u8> }"

BREAKING = {
    "removed": (STRUCT, ""),
    "private": (STRUCT, "pub(crate) struct S { pub a: u32 }"),
    "new_field": (STRUCT, "pub struct S { pub a: u32, pub b: u32 }"),
    "new_private_field": (STRUCT, "pub struct S { pub a: u32, b: u32 }"),
    "field_type": (STRUCT, "pub struct S { pub a: u64 }"),
    "coercible_field_type": (STRUCT, "pub struct S { pub a: Box<u32> }"),
    "now_non_exhaustive": (STRUCT, f"#[non_exhaustive] {STRUCT}"),
    "type_parameter": (STRUCT, "pub struct S<A = u32> { pub a: A }"),
    "second_type_parameter": (PAGE, "pub struct S<A = u8, N = u8> { pub a: Vec<A>, pub next: Option<N> }"),
    "parameter_default": (PAGE, PAGE.replace("A = u8", "A = u16")),
    "lost_derive": (f"#[derive(Clone)] {STRUCT}", STRUCT),
    "lost_sync": ("pub struct S(u8);", "pub struct S(std::cell::Cell<u8>);"),
    "new_variant": (ENUM, "pub enum E { A, B, C }"),
    "reordered_variants": (ENUM, "pub enum E { B, A }"),
    "variant_field": ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }"),
    "argument_type": ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}"),
    "generic_argument": ("pub fn f(_: String) {}", "pub fn f(_: impl Into<String>) {}"),
    "result_type": ("pub fn f() -> u8 { 0 }", "pub fn f() -> u16 { 0 }"),
    "new_bound": ("pub fn f<A>(_: A) {}", "pub fn f<A: Clone>(_: A) {}"),
    "lost_const": ("pub const fn f() {}", "pub fn f() {}"),
    "receiver": (
        f"{STRUCT} impl S {{ pub fn f(&self) {{}} }}",
        f"{STRUCT} impl S {{ pub fn f(&mut self) {{}} }}",
    ),
    "future_not_send": (
        "pub async fn f() {}",
        "pub async fn f() { let _a = std::rc::Rc::new(0); async {}.await }",
    ),
    "constant_type": ("pub const C: u8 = 0;", "pub const C: u16 = 0;"),
    "alias": ("pub type A = u8;", "pub type A = u16;"),
    "required_method": (TRAIT, "pub trait T { fn a(&self); fn b(&self); }"),
    "supertrait": (TRAIT, "pub trait T: Send { fn a(&self); }"),
    "lost_re_export": ("pub use std::time::Duration;", ""),
}
COMPATIBLE = {
    "new_items": (STRUCT, f"#[derive(Clone)] {STRUCT} impl S {{ pub fn f() {{}} }} {ENUM}"),
    "moved": (STRUCT, f"mod inner {{ {STRUCT} }} pub use inner::*;"),
    "renamed_with_alias": (STRUCT, "pub struct New { pub a: u32 } pub type S = New;"),
    "open_struct": (
        f"#[non_exhaustive] {STRUCT}",
        "#[non_exhaustive] pub struct S { pub a: u32, pub b: u8 }",
    ),
    "opaque_struct": ("pub struct S { a: u8 }", "pub struct S { b: u16, c: u8 }"),
    "open_enum": (f"#[non_exhaustive] {ENUM}", "#[non_exhaustive] pub enum E { A, C, B }"),
    "provided_method": (TRAIT, "pub trait T { fn a(&self); fn b(&self) {} }"),
    "argument_name": ("pub fn f(a: u8) {}", "pub fn f(b: u8) {}"),
}
# The public crate exposes `Outer`, and through it `Inner`, but not `Internal`.
SHARED = "pub struct Outer(pub Inner); pub struct Inner(pub {0}); pub struct Internal(pub {0});"


def build(directory: Path, version: int) -> list[str]:
    modules = [f"pub mod {name} {{ {case[version]} }}" for name, case in (BREAKING | COMPATIBLE).items()]
    sources = {
        "shared": SHARED.format(["u8", "u16"][version]),
        "public": "\n".join([*modules, "pub fn expose(_: shared::Outer) {}"]),
    }
    flags = [f"-L{directory}"]
    for crate, source in sources.items():
        (directory / f"{crate}.rs").write_text(source)
        command = ["rustc", "--edition=2024", "--crate-type=lib", "--emit=metadata", "--cap-lints=allow"]
        subprocess.run([*command, *flags, f"{crate}.rs"], cwd=directory, check=True)
        flags.append(f"--extern={crate}={directory}/lib{crate}.rmeta")
    return flags


class RustTest(unittest.TestCase):
    def test_only_breaking_changes_are_reported(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        flags = build(directory, 0)
        try:
            documents = {
                crate: rustdoc.document(crate, directory / f"{crate}.rs", flags)
                for crate in ["public", "shared"]
            }
        except rustdoc.UnknownFormat as error:
            # The check of the released API does not use rustdoc, so a newer toolchain fails only CI.
            if os.environ.get("CI"):
                raise
            self.skipTest(str(error))
        program = rust_probes.program(rustdoc.Api(documents), ["public"])
        self.assertEqual(rust_check.breaks(program, flags), [])

        breaks = rust_check.breaks(program, build(directory, 1))
        subjects = "\n".join(text.partition(". Now: ")[0] for text in breaks)
        reported = {name for name in BREAKING | COMPATIBLE if f"public::{name}::" in subjects}
        self.assertEqual(reported, set(BREAKING))
        self.assertIn("shared::Inner.0 was u8", subjects)
        self.assertNotIn("shared::Internal", subjects)
