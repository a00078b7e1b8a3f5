//! Writes the enums of the commands, the queries and the replies.
//!
//! A derived `Debug` would demand that of every argument. The traits here are implemented under a bound such as
//! `for<'a> Key: Debug` instead, which the compiler accepts even if it is false. So an enum has whichever of them its
//! fields have, and the user needs no option.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};
use syn::ext::IdentExt;
use syn::{Attribute, Ident, Type};

use crate::parse::Call;

pub(crate) struct Enum<'a> {
    pub(crate) name: Ident,
    pub(crate) doc: String,
    pub(crate) variants: Vec<Variant<'a>>,
}

pub(crate) struct Variant<'a> {
    call: &'a Call,
    fields: Vec<Field<'a>>,
}

struct Field<'a> {
    /// `None` for the only field of a reply.
    name: Option<&'a Ident>,
    owned: &'a Type,
    serde: &'a [Attribute],
}

impl<'a> Variant<'a> {
    pub(crate) fn of_arguments(call: &'a Call) -> Self {
        let fields = call.arguments.iter().map(|it| Field {
            name: Some(&it.name),
            owned: &it.owned,
            serde: &it.serde,
        });
        Self { call, fields: fields.collect() }
    }

    pub(crate) fn of_result(call: &'a Call) -> Self {
        Self { call, fields: vec![Field { name: None, owned: &call.result, serde: &[] }] }
    }

    fn is_reply(&self) -> bool {
        self.fields.first().is_some_and(|it| it.name.is_none())
    }

    /// A command without arguments has braces too, so that its stored form can get an argument later.
    fn declaration(&self) -> TokenStream {
        let Call { variant, stored_name, docs, .. } = self.call;
        let fields = self.fields.iter().map(|Field { name, owned, serde }| match name {
            Some(name) => quote!(#(#serde)* #name: #owned),
            None => quote!(#owned),
        });
        let fields = if self.is_reply() { quote!((#(#fields)*)) } else { quote!({ #(#fields),* }) };
        // Examples in the method's text would run once more for each copy of it.
        let summary = docs.iter().take(1);
        quote!(#(#summary)* #[serde(rename = #stored_name)] #variant #fields)
    }

    /// Returns the variant as a pattern or an expression, with these `values` for its fields.
    fn with(&self, values: impl IntoIterator<Item = impl ToTokens>) -> TokenStream {
        let (variant, values) = (&self.call.variant, values.into_iter());
        let members = self.fields.iter().map(|it| it.name.map_or_else(|| quote!(0), |name| quote!(#name)));
        quote!(Self::#variant { #(#members: #values),* })
    }

    fn bindings(&self, prefix: &str) -> Vec<Ident> {
        (0..self.fields.len()).map(|at| format_ident!("__{prefix}{at}")).collect()
    }
}

impl Enum<'_> {
    pub(crate) fn declaration(&self, core: &TokenStream) -> TokenStream {
        let (name, doc) = (&self.name, &self.doc);
        let serde = quote!(#core::internal::calls::support::serde);
        let (path, variants) = (serde.to_string(), self.variants.iter().map(Variant::declaration));
        let traits = [self.debug(), self.clone_impl(), self.equality()];
        quote! {
            #[doc = #doc]
            #[derive(#serde::Serialize, #serde::Deserialize)]
            #[serde(crate = #path)]
            #[allow(missing_docs, private_interfaces, unreachable_pub, clippy::large_enum_variant, clippy::enum_variant_names)]
            pub enum #name { #(#variants),* }

            #(#traits)*
        }
    }

    fn field_types(&self) -> impl Iterator<Item = &Type> {
        self.variants.iter().flat_map(|it| &it.fields).map(|it| it.owned)
    }

    fn implement(&self, name_of_trait: TokenStream, method: TokenStream) -> TokenStream {
        let (name, bounds) = (&self.name, self.field_types().map(|it| quote!(for<'__a> #it: #name_of_trait)));
        quote! {
            #[automatically_derived]
            #[allow(private_bounds, unreachable_patterns, clippy::all)]
            impl #name_of_trait for #name where #(#bounds),* { #method }
        }
    }

    fn debug(&self) -> TokenStream {
        let arms = self.variants.iter().map(|variant| {
            let (name, values) = (variant.call.variant.to_string(), variant.bindings("a"));
            let pattern = variant.with(values.iter().map(|it| quote!(ref #it)));
            let names = variant.fields.iter().filter_map(|it| Some(it.name?.unraw().to_string()));
            if variant.is_reply() {
                quote!(#pattern => f.debug_tuple(#name)#(.field(#values))*.finish())
            } else {
                quote!(#pattern => f.debug_struct(#name)#(.field(#names, #values))*.finish())
            }
        });
        let method = quote! {
            #[allow(unused_variables)]
            fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result { match *self { #(#arms),* } }
        };
        self.implement(quote!(::core::fmt::Debug), method)
    }

    fn clone_impl(&self) -> TokenStream {
        let arms = self.variants.iter().map(|variant| {
            let values = variant.bindings("a");
            let pattern = variant.with(values.iter().map(|it| quote!(ref #it)));
            let copy = variant.with(values.iter().map(|it| quote!(::core::clone::Clone::clone(#it))));
            quote!(#pattern => #copy)
        });
        self.implement(
            quote!(::core::clone::Clone),
            quote!(fn clone(&self) -> Self { match *self { #(#arms),* } }),
        )
    }

    fn equality(&self) -> TokenStream {
        let arms = self.variants.iter().map(|variant| {
            let (ours, theirs) = (variant.bindings("a"), variant.bindings("b"));
            let (left, right) = (variant.with(&ours), variant.with(&theirs));
            quote!((#left, #right) => true #(&& ::core::cmp::PartialEq::eq(#ours, #theirs))*,)
        });
        let method =
            quote!(fn eq(&self, other: &Self) -> bool { match (self, other) { #(#arms)* _ => false } });
        self.implement(quote!(::core::cmp::PartialEq), method)
    }

    pub(crate) fn arbitrary(&self, core: &TokenStream) -> TokenStream {
        let variants = Vec::from_iter(self.variants.iter().filter(|it| !it.call.is_own));
        let (name, count) = (&self.name, variants.len());
        let arbitrary = quote!(#core::internal::calls::support::arbitrary);
        let types = variants.iter().flat_map(|it| &it.fields).map(|it| it.owned);
        let bounds = types.map(|it| quote!(#it: #arbitrary::Arbitrary<'__a>));
        let arms = variants.iter().enumerate().map(|(at, variant)| {
            let value = variant.with(variant.fields.iter().map(|_| quote!(bytes.arbitrary()?)));
            quote!(#at => ::core::result::Result::Ok(#value),)
        });
        quote! {
            #core::if_testing! {
                #[automatically_derived]
                #[allow(private_bounds, clippy::all)]
                impl<'__a> #arbitrary::Arbitrary<'__a> for #name where #(#bounds),* {
                    fn arbitrary(bytes: &mut #arbitrary::Unstructured<'__a>) -> #arbitrary::Result<Self> {
                        match bytes.choose_index(#count)? {
                            #(#arms)*
                            _ => ::core::result::Result::Err(#arbitrary::Error::EmptyChoose),
                        }
                    }
                }
            }
        }
    }
}
