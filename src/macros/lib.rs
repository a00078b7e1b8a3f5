//! The attribute `#[calls]`. Use it through `quorate-core`, `quorate-mio` or `quorate-tokio`.
//!
//! `parse.rs` reads the `impl` block and explains its mistakes. `generate.rs` writes the `Model` and the trait of the
//! calls, and `enums.rs` the three enums. For `quorate-sqlite`, `sqlite.rs` writes an `App` in place of the `Model`, and
//! `migrations.rs` reads its folder.
//!
//! Generated code must name a crate that the user depends on. So the attribute exists once for each crate that
//! re-exports it.
#![forbid(unsafe_code)]

mod enums;
mod generate;
mod migrations;
mod parse;
mod sqlite;
#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use quote::quote;

macro_rules! attributes {
    ($($name:ident => $text:literal, $target:ident($path:path);)*) => {$(
        #[doc = include_str!($text)]
        #[proc_macro_attribute]
        pub fn $name(options: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
            expand(Target::$target(quote!($path)), options.into(), item.into()).into()
        }
    )*};
}

attributes! {
    calls => "calls.md", Model(::quorate_core);
    calls_in_quorate => "calls.md", Model(::quorate::internal::quorate_core);
    calls_in_mio => "calls.md", Model(::quorate_mio::quorate_core);
    calls_in_tokio => "calls.md", Model(::quorate_tokio::quorate_core);
    calls_in_sqlite => "sqlite.md", Sqlite(::quorate_sqlite);
    calls_in_quorate_sqlite => "sqlite.md", Sqlite(::quorate::sqlite);
}

/// What the attribute implements, with the path of the crate that defines it. The option `crate` replaces that path.
enum Target {
    Model(TokenStream),
    Sqlite(TokenStream),
}

fn expand(target: Target, options: TokenStream, item: TokenStream) -> TokenStream {
    let Ok(mut block) = syn::parse2::<syn::ItemImpl>(item.clone()) else {
        let error = syn::Error::new_spanned(&item, "put #[calls] on the `impl` block of the state");
        return error.into_compile_error().into_iter().chain(item).collect();
    };
    // The other methods are generated despite a mistake, which spares the user an error at each of their uses.
    let (service, errors) = parse::service(target, options, &mut block);
    let generated = service.as_ref().map(generate::service);
    let errors = errors.iter().map(syn::Error::to_compile_error);
    quote!(#(#errors)* #block #generated)
}
