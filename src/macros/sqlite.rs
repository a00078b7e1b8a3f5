//! Reads functions that take a transaction, and writes their `App` of `quorate-sqlite`.
//!
//! An app has one type for its replies, and one for its errors, which undo a command. Both are the enum of the replies here,
//! whose variants hold the whole `Result` of their call. Two further variants are the macro's own: `Migration`, and `Failed`
//! for an error that no function has returned, such as a deferred foreign key or a panic.

use proc_macro2::TokenStream;
use quote::{format_ident, quote, quote_spanned};
use syn::spanned::Spanned;
use syn::{
    FnArg, Ident, ImplItem, ImplItemConst, ItemImpl, LitStr, Result, ReturnType, Signature, Type, parse_quote,
};

use crate::generate::own;
use crate::migrations::{self, File};
use crate::parse::{Argument, Call, Service, last_name, refuse, ungrouped};

/// The constants of `App` that the block may define.
const SETTINGS: [&str; 5] = ["ALLOWS_RECURSION", "FOREIGN_KEYS", "IS_PRIVATE", "MAX_STEPS", "QUERY_TIMEOUT"];

/// The methods that only the handle of a database has.
const TAKEN: [&str; 2] = ["read_with", "read_local_with"];

/// The functions that belong to `App`, each with its kind of transaction, its number of arguments and its signature.
const HOOKS: [(&str, &str, usize, &str); 3] = [
    ("next_deadline", "Read", 1, "fn next_deadline(tx: &Read<'_>) -> Result<Option<u64>, Error>"),
    ("expire", "Write", 1, "fn expire(tx: &Write<'_>) -> Result<(), Error>"),
    ("after_outage", "Write", 2, "fn after_outage(tx: &Write<'_>, gap_ms: u64) -> Result<(), Error>"),
];

const SIGNATURE: &str = "a command first takes `tx: &Write<'_>`, and a query `tx: &Read<'_>`";

pub(crate) struct App {
    /// The path of `quorate-sqlite`.
    path: TokenStream,
    files: Vec<File>,
    /// The items of `App` that the block defines.
    items: Vec<TokenStream>,
    /// Whether the block has the name `next_deadline`. Otherwise `expire` is an ordinary call.
    has_deadlines: bool,
}

impl App {
    pub(crate) fn new(path: TokenStream, folder: Option<LitStr>, block: &ItemImpl) -> Result<Self> {
        let find = |name: &str| {
            let mut functions =
                block.items.iter().filter_map(|it| if let ImplItem::Fn(it) = it { Some(it) } else { None });
            functions.find(|it| it.sig.ident == name).map(|it| &it.sig.ident)
        };
        let has_deadlines = match (find(HOOKS[0].0), find(HOOKS[1].0)) {
            (Some(alone), None) => {
                return refuse(
                    alone,
                    format!("expiry needs both `{}` and `{}` in this block", HOOKS[0].3, HOOKS[1].3),
                );
            }
            (found, _) => found.is_some(),
        };
        let root = std::path::PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
        let read =
            |folder: LitStr| migrations::read(&root.join(folder.value())).or_else(|why| refuse(&folder, why));
        Ok(Self {
            path,
            files: folder.map(read).transpose()?.unwrap_or_default(),
            items: Vec::new(),
            has_deadlines,
        })
    }

    /// Each build knows the command for a migration, so that a later build can bring the first.
    pub(crate) fn own_calls(&self) -> [Call; 2] {
        let path = &self.path;
        let call = |name: &str, variant: &str, doc: &str, arguments, result| Call {
            method: format_ident!("{name}"),
            variant: format_ident!("{variant}"),
            stored_name: format!("quorate_{name}"),
            docs: vec![parse_quote!(#[doc = #doc])],
            is_command: true,
            level: None,
            context: None,
            arguments,
            result,
            is_own: true,
        };
        let owned: Type = parse_quote!(#path::Migration);
        let argument =
            Argument { name: format_ident!("migration"), given: owned.clone(), owned, serde: Vec::new() };
        [
            call(
                "migration",
                "Migration",
                "A migration, which only a node may send.",
                vec![argument],
                parse_quote!(bool),
            ),
            call(
                "failed",
                "Failed",
                "An error that the call itself has not returned.",
                Vec::new(),
                parse_quote!(#path::Error),
            ),
        ]
    }

    pub(crate) fn add_setting(&mut self, ImplItemConst { ident, ty, .. }: &ImplItemConst) {
        if SETTINGS.iter().any(|it| ident == it) {
            self.items.push(quote!(const #ident: #ty = Self::#ident;));
        }
    }

    /// Returns whether a function is a command, or `None` if it is no call.
    pub(crate) fn classify(&mut self, signature: &Signature) -> Result<Option<bool>> {
        let (name, path) = (&signature.ident, &self.path);
        let first = match signature.inputs.first() {
            Some(FnArg::Typed(first)) => ungrouped(&first.ty),
            Some(receiver) => return refuse(receiver, format!("all state is in the database; {SIGNATURE}")),
            None => return Ok(None),
        };
        let Type::Reference(reference) = first else {
            let is_transaction =
                last_name(first).is_some_and(|it| it == "Write" || it == "Read" || it == "Transaction");
            return if is_transaction { refuse(first, SIGNATURE) } else { Ok(None) };
        };
        let is_command = match last_name(&reference.elem).map(Ident::to_string).as_deref() {
            Some("Write" | "Read") if reference.mutability.is_some() => return refuse(first, SIGNATURE),
            Some("Write") => true,
            Some("Read") => false,
            Some("Transaction") => {
                return refuse(
                    first,
                    format!("{SIGNATURE}; if this is a helper, move it to another `impl` block"),
                );
            }
            Some("Connection") if name == "register" => {
                self.items.push(quote! {
                    fn register(connection: &#path::rusqlite::Connection) -> #path::rusqlite::Result<()> {
                        Self::#name(connection)
                    }
                });
                return Ok(None);
            }
            _ => return Ok(None),
        };
        let hook = HOOKS.iter().find(|it| name == it.0 && (self.has_deadlines || it.0 != "expire"));
        if let Some((_, kind, inputs, expected)) = hook {
            if is_command != (*kind == "Write") || signature.inputs.len() != *inputs {
                return refuse(name, format!("this name belongs to `{expected}`; a call needs another"));
            }
            self.add_hook(name);
            Ok(None)
        } else if TAKEN.iter().any(|it| name == it) {
            refuse(
                name,
                "a node's handle has its own method of this name, which Rust would call instead; choose another",
            )
        } else if matches!(signature.output, ReturnType::Default) {
            refuse(name, "a call returns a `Result`, whose error can be made from the crate's `Error`")
        } else {
            Ok(Some(is_command))
        }
    }

    /// If the function has other types than its hook, the compiler points at its name.
    fn add_hook(&mut self, name: &Ident) {
        let (path, tx) = (&self.path, own("tx"));
        let (transaction, option) = (quote!(&#path::Transaction<'_>), quote!(::core::option::Option));
        let result = |value| quote!(::core::result::Result<#value, #path::Error>);
        let (deadline, nothing) = (result(quote!(#option<u64>)), result(quote!(())));
        let call = quote_spanned!(name.span()=> Self::#name(#tx));
        self.items.push(match name.to_string().as_str() {
            "next_deadline" => quote!(fn next_deadline(#tx: #transaction) -> #deadline { #call }),
            "expire" => quote!(fn expire(#tx: #transaction) -> #nothing { #call }),
            _ => quote!(const AFTER_OUTAGE: #option<fn(#transaction, u64) -> #nothing> = #option::Some(Self::#name);),
        });
    }

    pub(crate) fn implementation(&self, service: &Service) -> TokenStream {
        let (path, core, state, items) = (&self.path, &service.core, &service.state, &self.items);
        let [command, query, reply] = ["Command", "Query", "Reply"].map(|it| service.item(it));
        let [tx, request, value] = [own("tx"), own("request"), own("value")];
        let result = quote!(::core::result::Result);
        let arm = |call: &Call| {
            let ((pattern, run), variant) = (service.invocation(call, quote!(#tx)), &call.variant);
            // If the function returns no `Result`, the error points at its type.
            let is_ok = quote_spanned!(call.result.span()=> ::core::result::Result::is_ok(&#value));
            quote!(#pattern => {
                let #value = #run;
                if #is_ok { #result::Ok(#reply::#variant(#value)) } else { #result::Err(#reply::#variant(#value)) }
            })
        };
        let [commands, queries] =
            [true, false].map(|it| Vec::from_iter(service.calls(it).filter(|it| !it.is_own).map(arm)));
        let highest = self.files.iter().map(|it| it.level).max().unwrap_or(0);
        let (levels, level_arms) = service.levels(quote!(#highest));
        let files = self.files.iter().map(|File { name, path: file, version, level, part }| {
            // Cargo rebuilds the program if an included file changes.
            let whole = quote!(::core::include_str!(#file));
            let sql = part.as_ref().map_or(whole.clone(), |part| quote!((#whole, #part).1));
            quote!(#path::internal::File { name: #name, version: #version, level: #level, sql: #sql })
        });
        let has_deadlines = self.has_deadlines;
        quote! {
            #[automatically_derived]
            #[allow(unused_variables, unreachable_patterns, deprecated, clippy::all)]
            impl #path::App for #state {
                type Command = #command;
                type Query = #query;
                type Reply = #reply;
                type Error = #reply;

                #levels

                const HAS_DEADLINES: bool = #has_deadlines;

                const MIGRATIONS: ::core::option::Option<#path::internal::Migrations<Self>> = {
                    const FILES: &[#path::internal::File] = &[#(#files),*];
                    ::core::option::Option::Some(#path::internal::Migrations {
                        files: FILES,
                        to_command: |migration| #command::Migration { migration },
                        is_migration: |#request| ::core::matches!(#request, #command::Migration { .. }),
                        explain: |#value| match #value {
                            #reply::Failed(#value) => #value.into(),
                            _ => "its reply belongs to another call".into(),
                        },
                    })
                };

                fn apply(#tx: &#path::Transaction<'_>, #request: #command) -> #result<#reply, #reply> {
                    match #request {
                        #command::Migration { migration } => #result::Ok(#reply::Migration(#tx.migrate(&migration)?)),
                        #(#commands),*
                    }
                }

                fn query(#tx: &#path::Transaction<'_>, #request: #query) -> #result<#reply, #reply> {
                    match #request { #(#queries),* }
                }

                fn level(#request: &#command) -> u64 {
                    match #request { #command::Migration { migration } => migration.level(), #level_arms }
                }

                #(#items)*
            }

            #[automatically_derived]
            impl ::core::convert::From<#path::Error> for #reply {
                fn from(error: #path::Error) -> Self {
                    Self::Failed(error)
                }
            }

            #[automatically_derived]
            impl #core::typed::calls::Interface for #state {
                type Command = #command;
                type Query = #query;
                type Reply = #result<#reply, #reply>;

                fn level_of(#request: &#command) -> u64 {
                    <Self as #path::App>::level(#request)
                }
            }
        }
    }
}

/// Returns the arms that take the result of the call `variant` out of an app's outcome.
pub(crate) fn pick(reply: &Ident, variant: &Ident, value: &Ident) -> TokenStream {
    let (result, some) = (quote!(::core::result::Result), quote!(::core::option::Option::Some));
    // If the function's error cannot be made from the crate's, the compiler points at the function's name.
    let converted = quote_spanned!(variant.span()=> ::core::convert::From::from(#value));
    quote! {
        #result::Ok(#reply::#variant(#value)) | #result::Err(#reply::#variant(#value)) => #some(#value),
        #result::Err(#reply::Failed(#value)) => #some(#result::Err(#converted)),
    }
}
