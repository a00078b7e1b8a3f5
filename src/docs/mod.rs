//! The library's part of the manual, with one module for each page.
//!
//! Begin with [Which layer to take](layers).
//!
//! # Other pages
//!
//! The pages on the server, performance and internals are Markdown files in this crate's source.
//! `src/docs/README.md` lists them.

/// Makes a module of each page `library/NAME.md`, which also runs its examples as doc tests.
///
/// A page writes a link as `[text][label]`, and defines the label at its end as a relative path, for git
/// hosts. `links.md` defines every label for rustdoc. It comes first, and the first definition wins. There, the
/// label of a page that rustdoc does not show leads to "Other pages" above.
macro_rules! pages {
    ($($name:ident),*) => {$(
        #[doc = include_str!("links.md")]
        #[doc = include_str!(concat!("library/", stringify!($name), ".md"))]
        pub mod $name {}
    )*};
}

/// Like `pages!`, but without doc tests. These pages need a driver, so `quorate-mio` or `quorate-sqlite` tests their examples.
macro_rules! pages_of_drivers {
    ($($name:ident),*) => {
        #[cfg(not(doctest))]
        pages!($($name),*);
    };
}

pages_of_drivers!(
    kv,
    node,
    machines,
    clients,
    coordination,
    operating,
    cluster,
    releases,
    guarantees,
    database,
    groups
);
pages!(layers, transitions, fuzzing, runtime, io_contract, own_host);
// The server's crate tests the example of this page.
#[cfg(all(feature = "sim", not(doctest)))]
pages!(service);
