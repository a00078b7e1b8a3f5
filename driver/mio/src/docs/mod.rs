//! Runs the examples of those pages of the guide that need a driver. The crate `quorate` renders the guide.

/// Makes a module of each page, which is a symbolic link into `src/docs/library`.
macro_rules! pages {
    ($($name:ident),*) => {$(

        #[doc = include_str!(concat!(stringify!($name), ".md"))]
        mod $name {}
    )*};
}

pages!(kv, node, machines, clients, coordination, operating, cluster, releases, guarantees);

/// Compiles the example of `#[calls]`, which needs a driver.

#[doc = include_str!("calls.md")]
struct Calls;
