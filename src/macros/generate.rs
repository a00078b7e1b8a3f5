//! Writes the `Model` of a service, and the trait by which its calls are made.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::Ident;
use syn::spanned::Spanned;

use crate::enums::{Enum, Variant};
use crate::parse::{Call, Service};

pub(crate) fn service(service: &Service) -> TokenStream {
    let (core, name) = (&service.core, &service.name);
    let declare = |suffix, what, variants| Enum {
        name: service.item(suffix),
        doc: format!("The {what} of `{name}`, which `#[calls]` has generated."),
        variants,
    };
    let commands = declare("Command", "commands", service.calls(true).map(Variant::of_arguments).collect());
    let queries = declare("Query", "queries", service.calls(false).map(Variant::of_arguments).collect());
    let replies = declare("Reply", "replies", service.calls.iter().map(Variant::of_result).collect());
    let items = [
        commands.declaration(core),
        commands.arbitrary(core),
        queries.declaration(core),
        replies.declaration(core),
        service.app.as_ref().map_or_else(|| service.model(), |app| app.implementation(service)),
        service.caller(),
    ];
    quote!(#(#items)*)
}

/// Returns a name for a variable that no argument of the user can hide.
pub(crate) fn own(name: &str) -> Ident {
    Ident::new(name, Span::mixed_site())
}

impl Service {
    pub(crate) fn item(&self, suffix: &str) -> Ident {
        format_ident!("{}{suffix}", self.name, span = Span::call_site())
    }

    pub(crate) fn calls(&self, is_command: bool) -> impl Iterator<Item = &Call> {
        self.calls
            .iter()
            .filter(move |it| it.is_command == is_command && !(it.is_own && it.arguments.is_empty()))
    }

    pub(crate) fn request(&self, call: &Call) -> TokenStream {
        let (kind, variant) = (self.item(if call.is_command { "Command" } else { "Query" }), &call.variant);
        quote!(#kind::#variant)
    }

    fn model(&self) -> TokenStream {
        let (core, state) = (&self.core, &self.state);
        let [command, query, reply] = ["Command", "Query", "Reply"].map(|it| self.item(it));
        let [context, request] = [own("context"), own("request")];
        let [commands, queries] =
            [true, false].map(|it| Vec::from_iter(self.calls(it).map(|call| self.arm(call))));
        let (levels, level_arms) = self.levels(quote!(0));
        let hooks = self.hooks.iter().map(|hook| match hook.to_string().as_str() {
            "expire" => {
                quote!(fn expire(&mut self, #context: #core::Context) { Self::#hook(self, #context) })
            }
            "after_load" => quote! {
                const AFTER_LOAD: ::core::option::Option<fn(&mut Self)> = ::core::option::Option::Some(Self::#hook);
            },
            "after_outage" => {
                let level = self.outage_level.iter();
                quote! {
                    const AFTER_OUTAGE: ::core::option::Option<fn(&mut Self, #core::Context, u64)> =
                        ::core::option::Option::Some(Self::#hook);
                    #(const OUTAGE_LEVEL: u64 = #level;)*
                }
            }
            "digest" => quote!(fn digest(&self) -> u128 { Self::#hook(self) }),
            _ => quote!(fn next_deadline(&self) -> ::core::option::Option<u64> { Self::#hook(self) }),
        });
        quote! {
            #[automatically_derived]
            #[allow(unused_variables, unreachable_patterns, deprecated, clippy::all)]
            impl #core::Model for #state {
                type Command = #command;
                type Query = #query;
                type Reply = #reply;

                #levels

                fn apply(&mut self, #context: #core::Context, #request: #command) -> #reply {
                    match #request { #(#commands),* }
                }

                fn query(&self, #context: #core::Context, #request: #query) -> #reply {
                    match #request { #(#queries),* }
                }

                fn level(#request: &#command) -> u64 {
                    match #request { #level_arms }
                }

                #(#hooks)*
            }
        }
    }

    /// Returns the constant `LEVEL`, which is at least `least`, and the arms that give the level of a command.
    pub(crate) fn levels(&self, least: TokenStream) -> (TokenStream, TokenStream) {
        let (patterns, levels): (Vec<_>, Vec<_>) =
            self.calls.iter().filter_map(|call| Some((self.request(call), call.level.as_ref()?))).unzip();
        let all = Vec::from_iter(levels.iter().copied().chain(&self.level).chain(&self.outage_level));
        let constant = quote! {
            const LEVEL: u64 = {
                let highest: u64 = #least;
                #(let highest = if highest < #all { #all } else { highest };)*
                highest
            };
        };
        (constant, quote!(#(#patterns { .. } => #levels,)* _ => 0))
    }

    /// Returns the arm of a model's `apply` or `query` that runs `call`.
    fn arm(&self, call: &Call) -> TokenStream {
        let ((pattern, result), reply, variant) =
            (self.invocation(call, quote!(self)), self.item("Reply"), &call.variant);
        quote!(#pattern => #reply::#variant(#result))
    }

    /// Returns the pattern of the request for `call`, and the expression that runs it with the argument `first`.
    pub(crate) fn invocation(&self, call: &Call, first: TokenStream) -> (TokenStream, TokenStream) {
        let (request, method) = (self.request(call), &call.method);
        // If the user's `Context` is another type than ours, the error points at it.
        let context = call.context.as_ref().map(|written| {
            let context = own("context");
            quote_spanned!(written.span()=> ::core::convert::identity::<#written>(#context),)
        });
        let names = call.arguments.iter().map(|it| &it.name);
        let values = call.arguments.iter().map(|argument| {
            let name = &argument.name;
            if argument.is_borrowed() {
                quote!(::core::borrow::Borrow::borrow(&#name))
            } else {
                quote!(#name)
            }
        });
        (quote!(#request { #(#names),* }), quote!(Self::#method(#first, #context #(#values),*)))
    }

    fn caller(&self) -> TokenStream {
        let (core, state, name) = (&self.core, &self.state, self.item("Calls"));
        let doc =
            format!("The calls of `{}`, for a node's handle, a remote client and a test cluster.", self.name);
        let (methods, caller) =
            (self.calls.iter().filter(|it| !it.is_own).map(|call| self.method(call)), own("Anything"));
        quote! {
            #[doc = #doc]
            #[allow(dead_code, missing_docs, private_bounds, private_interfaces, unreachable_pub, unreachable_patterns)]
            #[allow(clippy::all)]
            pub trait #name: #core::internal::calls::Caller<#state> { #(#methods)* }

            #[automatically_derived]
            impl<#caller: #core::internal::calls::Caller<#state>> #name for #caller {}
        }
    }

    /// Returns the method of the trait that makes `call`.
    fn method(&self, call: &Call) -> TokenStream {
        let (core, state, Call { method, variant, result, docs, .. }) = (&self.core, &self.state, call);
        let (calls, request, reply, value) =
            (quote!(#core::internal::calls), self.request(call), self.item("Reply"), own("value"));
        let (names, types): (Vec<_>, Vec<_>) = call.arguments.iter().map(|it| (&it.name, &it.given)).unzip();
        let fields = call.arguments.iter().map(|argument| {
            let name = &argument.name;
            if argument.is_borrowed() {
                quote!(#name: #calls::support::ToOwned::to_owned(#name))
            } else if argument.is_converted() {
                quote!(#name: ::core::convert::Into::into(#name))
            } else {
                quote!(#name)
            }
        });
        let request = quote!(#request { #(#fields),* });
        let arms = match &self.app {
            Some(_) => crate::sqlite::pick(&reply, variant, &value),
            None => quote!(#reply::#variant(#value) => ::core::option::Option::Some(#value),),
        };
        let pick = quote! {
            |#value| match #value {
                #arms
                _ => ::core::option::Option::None,
            }
        };
        let (bound, body) = if call.is_command {
            let writer = quote!(#calls::Writer<#state>);
            (
                quote!(where Self: #writer),
                quote!(<Self as #writer>::call_command(self, #request, #calls::Manner::Plain, #pick)),
            )
        } else {
            (quote!(), quote!(<Self as #calls::Caller<#state>>::call_query(self, #request, #pick)))
        };
        quote! {
            #(#docs)*
            fn #method(self, #(#names: #types),*) -> <Self as #calls::Caller<#state>>::Output<#result> #bound { #body }
        }
    }
}
