//! The attribute `#[calls]`. Use it through `quorate-core`, `quorate-mio` or `quorate-tokio`.
//!
//! `parse.rs` reads the `impl` block and explains its mistakes. `generate.rs` writes the `Model` and the trait of the
//! calls, and `enums.rs` the three enums.
//!
//! Generated code must name a crate that the user depends on. So the attribute exists once for each crate that
//! re-exports it.
#![forbid(unsafe_code)]

mod enums;
mod generate;
mod parse;
#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use quote::quote;

macro_rules! attributes {
    ($($name:ident => $core:path;)*) => {$(
        #[doc = include_str!("calls.md")]
        #[proc_macro_attribute]
        pub fn $name(options: proc_macro::TokenStream, item: proc_macro::TokenStream) -> proc_macro::TokenStream {
            expand(quote!($core), options.into(), item.into()).into()
        }
    )*};
}

attributes! {
    calls => ::quorate_core;
    calls_in_quorate => ::quorate::internal::quorate_core;
    calls_in_mio => ::quorate_mio::quorate_core;
    calls_in_tokio => ::quorate_tokio::quorate_core;
}

/// `core` is the path of `quorate-core`, unless the `options` give another.
fn expand(core: TokenStream, options: TokenStream, item: TokenStream) -> TokenStream {
    let Ok(mut block) = syn::parse2::<syn::ItemImpl>(item.clone()) else {
        let error = syn::Error::new_spanned(&item, "put #[calls] on the `impl` block of the state");
        return error.into_compile_error().into_iter().chain(item).collect();
    };
    // The other methods are generated despite a mistake, which spares the user an error at each of their uses.
    let (service, errors) = parse::service(core, options, &mut block);
    let generated = service.as_ref().map(generate::service);
    let errors = errors.iter().map(syn::Error::to_compile_error);
    quote!(#(#errors)* #block #generated)
}
