//! Tests the errors of the macro. `core/tests/scenarios/calls.rs` runs the code that it generates.

use std::collections::BTreeSet;
use std::fs;

use proc_macro2::TokenStream;
use quote::quote;

use crate::parse::{self, TAKEN};

fn errors(block: TokenStream) -> Vec<String> {
    errors_for(crate::Target::Model(quote!(core)), block)
}

fn errors_for(target: crate::Target, block: TokenStream) -> Vec<String> {
    let mut block = syn::parse2(block).expect("an impl block");
    let (_, errors) = parse::service(target, quote!(), &mut block);
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn each_mistake_gets_one_error_with_advice() {
    let cases = [
        (
            quote!(
                fn remove(&mut self, key: u64) {}
            ),
            "such as `remove_entry`",
        ),
        (
            quote!(
                fn take(self) {}
            ),
            "a command takes `&mut self`",
        ),
        (
            quote!(
                async fn put(&mut self) {}
            ),
            "cannot be async",
        ),
        (
            quote!(
                fn put<T>(&mut self, value: T) {}
            ),
            "cannot be generic",
        ),
        (
            quote!(
                fn put(&mut self, value: impl AsRef<str>) {}
            ),
            "name its type",
        ),
        (
            quote!(
                fn get(&self) -> Option<&str> {}
            ),
            "return an owned value",
        ),
        (
            quote!(
                fn put(&mut self, keys: Vec<&str>) {}
            ),
            "take an owned value",
        ),
        (
            quote!(
                fn put(&mut self, key: &mut String) {}
            ),
            "take an owned value",
        ),
        (
            quote!(
                fn put(&mut self, (key, value): (u8, u8)) {}
            ),
            "a plain name",
        ),
        (
            quote!(
                fn put(&mut self, key: u8, context: Context) {}
            ),
            "must be the first argument",
        ),
        (
            quote!(
                fn put(&mut self, context: &Context) {}
            ),
            "by value",
        ),
        (
            quote!(
                #[cfg(test)]
                fn put(&mut self) {}
            ),
            "takes no `cfg`",
        ),
        (
            quote!(
                #[call(level = 1)]
                fn get(&self) {}
            ),
            "needs no level",
        ),
        (
            quote!(
                #[call(rename = "a")]
                fn get(&self) {}
            ),
            "the options of #[call]",
        ),
        (
            quote!(
                fn put(&mut self) {}
                #[call(name = "put")]
                fn set(&mut self) {}
            ),
            "and `put` would have the same name",
        ),
        (
            quote!(
                fn expire(&mut self, key: u8, seconds: u64) {}
            ),
            "belongs to `fn expire(&mut self, context: Context)`",
        ),
        (
            quote!(
                fn expire(&mut self, context: Context) {}
            ),
            "expiry needs both",
        ),
        (
            quote!(
                fn _1(&self) {}
            ),
            "begin it with a letter",
        ),
        (
            quote!(
                fn visit(tx: &Write<'_>) {}
            ),
            "import `calls` from `quorate::sqlite`",
        ),
        (
            quote!(
                #[call(name = "a")]
                fn after_outage(&mut self, context: Context, gap_ms: u64) {}
            ),
            "the only option",
        ),
    ];
    for (methods, advice) in cases {
        let errors = errors(quote!(impl Store { fn new() -> Self {} #methods }));
        assert!(matches!(&errors[..], [error] if error.contains(advice)), "{methods}: {errors:?}");
    }
    assert!(
        errors(quote!(
            impl<T> Store<T> {}
        ))[0]
            .contains("no generic state")
    );
    assert!(errors(quote!(impl Model for Store {}))[0].contains("a plain `impl` block"));
    assert!(
        crate::expand(
            crate::Target::Model(quote!(core)),
            quote!(),
            quote!(
                struct Store;
            )
        )
        .to_string()
        .contains("on the `impl` block")
    );
}

#[test]
fn each_mistake_in_the_calls_of_a_database_gets_one_error_with_advice() {
    let cases = [
        ("fn add(&mut self) -> Result<(), Error> {}", "all state is in the database"),
        ("fn add(tx: &mut Write<'_>) -> Result<(), Error> {}", "first takes `tx: &Write<'_>`"),
        ("fn add(tx: &Transaction<'_>) -> Result<(), Error> {}", "if this is a helper"),
        ("fn add(tx: &Write<'_>) {}", "returns a `Result`"),
        ("fn read_with(tx: &Read<'_>) -> Result<(), Error> {}", "its own method of this name"),
        ("fn after_outage(tx: &Write<'_>) -> Result<(), Error> {}", "belongs to `fn after_outage(tx"),
        ("fn next_deadline(tx: &Read<'_>) -> Result<Option<u64>, Error> {}", "expiry needs both"),
        (
            "fn next_deadline(tx: &Read<'_>) -> R {} fn expire(tx: &Write<'_>, key: u8) -> R {}",
            "belongs to `fn expire(tx",
        ),
    ];
    for (function, advice) in cases {
        let block = format!("impl Notes {{ {function} }}").parse().expect("tokens");
        let errors = errors_for(crate::Target::Sqlite(quote!(sqlite)), block);
        assert!(matches!(&errors[..], [error] if error.contains(advice)), "{function}: {errors:?}");
    }
}

/// A new method of a handle would take the calls of the same name away from released programs, so it needs a name that no
/// state is likely to have.
#[test]
fn taken_names_are_the_methods_of_handles_and_clients() {
    let files = ["mod", "life", "members", "state", "reader"].map(|it| format!("handle/src/handle/{it}.rs"));
    let others =
        ["handle/src/remote/client.rs", "handle/src/blocking/handle.rs", "handle/src/blocking/client.rs"]
            .map(String::from);
    let mut found = BTreeSet::from(["clone".to_owned()]);
    for file in files.into_iter().chain(others) {
        let text = fs::read_to_string(format!("{}/../../driver/{file}", env!("CARGO_MANIFEST_DIR")))
            .expect("a file");
        let blocks = text.split("\nimpl").filter_map(|it| it.split("\n}").next());
        let is_callers = |block: &&str| {
            let head = block.lines().next().unwrap_or_default();
            (head.contains("> Handle<") || head.contains("> Client<")) && !head.contains("OnDisk")
        };
        for method in blocks.filter(is_callers).flat_map(|it| it.split("\n    pub ").skip(1)) {
            let signature = method.split('{').next().and_then(|it| it.split_once("fn ")).map(|it| it.1);
            let name = signature.filter(|it| it.contains("&self")).and_then(|it| it.split(['(', '<']).next());
            found.extend(name.map(String::from));
        }
    }
    assert_eq!(found, TAKEN.split(' ').map(String::from).collect());
}
