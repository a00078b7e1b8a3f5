//! Reads an `impl` block. Each error points at the user's own tokens, and says what to write instead.

use proc_macro2::{Group, TokenStream, TokenTree};
use quote::{ToTokens, format_ident};
use syn::ext::IdentExt;
use syn::parse::Parser;
use syn::{
    Attribute, Error, Expr, FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, LitStr, Pat, PatType, ReceiverKind,
    Result, ReturnType, Type, parse_quote,
};

use crate::Target;
use crate::sqlite::App;

/// The methods of the handles and the clients. Rust prefers those to the methods of a trait, so a call `remove(5)` would
/// remove a member of the cluster. A test compares this list with the drivers' sources.
pub(crate) const TAKEN: &str = "add_learner align_states align_time as_async backup backup_local call change_members clone \
    close close_session ended found health id inspect inspect_local leave metrics next_role open_session promote read \
    read_local reader remove role set_priority shutdown skip_command snapshot status transfer_leadership upgrade warnings \
    watch write write_once write_until_known";

/// The methods that belong to `Model`, each with its number of arguments and its signature.
const HOOKS: [(&str, usize, &str); 5] = [
    ("next_deadline", 1, "fn next_deadline(&self) -> Option<u64>"),
    ("expire", 2, "fn expire(&mut self, context: Context)"),
    ("digest", 1, "fn digest(&self) -> u128"),
    ("after_load", 1, "fn after_load(&mut self)"),
    ("after_outage", 3, "fn after_outage(&mut self, context: Context, gap_ms: u64)"),
];

pub(crate) struct Service {
    /// The path of `quorate-core`.
    pub(crate) core: TokenStream,
    pub(crate) state: Type,
    /// The last part of the state's path, with which the generated names begin.
    pub(crate) name: Ident,
    /// The feature level of the build, if it is to be higher than those of its commands.
    pub(crate) level: Option<syn::Expr>,
    pub(crate) calls: Vec<Call>,
    pub(crate) hooks: Vec<Ident>,
    /// The feature level of the hook `after_outage`.
    pub(crate) outage_level: Option<Expr>,
    /// `None` for a `Model`.
    pub(crate) app: Option<App>,
}

pub(crate) struct Call {
    pub(crate) method: Ident,
    pub(crate) variant: Ident,
    pub(crate) stored_name: String,
    pub(crate) docs: Vec<Attribute>,
    pub(crate) is_command: bool,
    pub(crate) level: Option<Expr>,
    /// The type of the `Context` as the user has written it, if the method takes one.
    pub(crate) context: Option<Type>,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) result: Type,
    /// Whether the macro has added this call, which then has only its variants.
    pub(crate) is_own: bool,
}

pub(crate) struct Argument {
    pub(crate) name: Ident,
    /// The type that the method and its callers use, and the type of the enum's field.
    pub(crate) given: Type,
    pub(crate) owned: Type,
    pub(crate) serde: Vec<Attribute>,
}

impl Argument {
    pub(crate) const fn is_borrowed(&self) -> bool {
        matches!(self.given, Type::Reference(_))
    }

    /// Returns whether the argument is an `impl Into<T>`, whose field has the type `T`.
    pub(crate) const fn is_converted(&self) -> bool {
        matches!(self.given, Type::ImplTrait(_))
    }
}

pub(crate) fn refuse<T>(tokens: impl ToTokens, message: impl std::fmt::Display) -> Result<T> {
    Err(Error::new_spanned(tokens, message))
}

fn take_attributes(attributes: &mut Vec<Attribute>, name: &str) -> Vec<Attribute> {
    attributes.extract_if(.., |it| it.path().is_ident(name)).collect()
}

/// Returns the calls of `block` that have no mistake, and the mistakes. Removes the attributes that only this macro knows.
pub(crate) fn service(
    target: Target,
    options: TokenStream,
    block: &mut ItemImpl,
) -> (Option<Service>, Vec<Error>) {
    let (mut service, mut errors) = match Service::new(target, options, block) {
        Ok(service) => (Some(service), Vec::new()),
        Err(error) => (None, vec![error]),
    };
    for item in &mut block.items {
        if let (ImplItem::Const(setting), Some(app)) =
            (&item, service.as_mut().and_then(|it| it.app.as_mut()))
        {
            app.add_setting(setting);
        }
        let ImplItem::Fn(method) = item else { continue };
        errors.extend(service.as_mut().and_then(|it| it.add(method).err()));
        take_attributes(&mut method.attrs, "call");
        for input in &mut method.sig.inputs {
            if let FnArg::Typed(input) = input {
                take_attributes(&mut input.attrs, "serde");
            }
        }
    }
    let timers = service.iter().flat_map(|it| &it.hooks).filter(|it| *it == HOOKS[0].0 || *it == HOOKS[1].0);
    if let [alone] = timers.collect::<Vec<_>>()[..] {
        let message = format!("expiry needs both `{}` and `{}` in this block", HOOKS[0].2, HOOKS[1].2);
        errors.push(Error::new_spanned(alone, message));
    }
    (service, errors)
}

impl Service {
    fn new(target: Target, options: TokenStream, block: &ItemImpl) -> Result<Self> {
        let is_app = matches!(target, Target::Sqlite(_));
        let (Target::Model(mut path) | Target::Sqlite(mut path)) = target;
        let (mut level, mut folder) = (None, None);
        let option = syn::meta::parser(|option| {
            if option.path.is_ident("crate") {
                path = option.value()?.parse::<syn::Path>()?.into_token_stream();
            } else if option.path.is_ident("level") {
                level = Some(option.value()?.parse()?);
            } else if is_app && option.path.is_ident("migrations") {
                folder = Some(option.value()?.parse()?);
            } else if is_app {
                return Err(option.error(
                    "the options of #[calls] are `migrations = \"folder\"`, `level = number` and `crate = path`",
                ));
            } else if option.path.is_ident("migrations") {
                return Err(
                    option.error("only a database has migrations; import `calls` from `quorate::sqlite`")
                );
            } else {
                return Err(option.error("the options of #[calls] are `level = number` and `crate = path`"));
            }
            Ok(())
        });
        option.parse2(options)?;
        if let Some((name, _)) = &block.trait_ {
            return refuse(name, "put #[calls] on a plain `impl` block; it implements `Model` for you");
        } else if !block.generics.params.is_empty() {
            return refuse(&block.generics, "#[calls] takes no generic state; implement `Model` yourself");
        }
        let Some(name) = last_name(&block.self_ty) else {
            return refuse(&block.self_ty, "the state must be a struct or an enum");
        };
        let app = is_app.then(|| App::new(path.clone(), folder, block)).transpose()?;
        Ok(Self {
            core: if is_app { quote::quote!(#path::internal::quorate_core) } else { path },
            state: (*block.self_ty).clone(),
            name: name.unraw(),
            level,
            calls: app.iter().flat_map(App::own_calls).collect(),
            hooks: Vec::new(),
            outage_level: None,
            app,
        })
    }

    /// Returns whether a model's `method` is a command, or `None` if it is no call.
    fn classify(&mut self, method: &ImplItemFn, name: &str) -> Result<Option<bool>> {
        let signature = &method.sig;
        let Some(receiver) = signature.receiver() else {
            return match signature.inputs.first() {
                Some(FnArg::Typed(first)) if is_transaction(&first.ty) => refuse(
                    &first.ty,
                    "this #[calls] is for a state in memory; for SQLite, import `calls` from `quorate::sqlite`",
                ),
                _ => Ok(None),
            };
        };
        if let Some((_, inputs, expected)) = HOOKS.iter().find(|it| it.0 == name) {
            let options = method.attrs.iter().find(|it| it.path().is_ident("call"));
            if signature.inputs.len() != *inputs || (options.is_some() && name != "after_outage") {
                return refuse(
                    &signature.ident,
                    format!("this name belongs to `{expected}` of `Model`; a call needs another"),
                );
            }
            if let Some(options) = options {
                options.parse_nested_meta(|option| {
                    if !option.path.is_ident("level") {
                        return Err(option.error("the only option of this method is `level = 1`"));
                    }
                    self.outage_level = Some(option.value()?.parse()?);
                    Ok(())
                })?;
            }
            self.hooks.push(signature.ident.clone());
            return Ok(None);
        }
        match &receiver.kind {
            ReceiverKind::Reference(_, _, mutability) => Ok(Some(mutability.is_some())),
            _ => refuse(receiver, "a command takes `&mut self`, and a query takes `&self`"),
        }
    }

    fn add(&mut self, method: &ImplItemFn) -> Result<()> {
        let (signature, name) = (&method.sig, method.sig.ident.unraw().to_string());
        let is_command = match &mut self.app {
            Some(app) => app.classify(signature)?,
            None => self.classify(method, &name)?,
        };
        let Some(is_command) = is_command else { return Ok(()) };
        check_signature(method, &name)?;
        let mut inputs = signature
            .inputs
            .iter()
            .skip(1)
            .filter_map(|it| if let FnArg::Typed(it) = it { Some(it) } else { None })
            .peekable();
        let mut call = Call {
            method: signature.ident.clone(),
            variant: variant_of(&signature.ident)?,
            stored_name: name,
            docs: method.attrs.iter().filter(|it| it.path().is_ident("doc")).cloned().collect(),
            is_command,
            is_own: false,
            level: None,
            context: inputs.next_if(|it| self.app.is_none() && is_context(&it.ty)).map(|it| (*it.ty).clone()),
            arguments: inputs.map(|it| self.argument(it)).collect::<Result<_>>()?,
            result: match &signature.output {
                ReturnType::Default => parse_quote!(()),
                ReturnType::Type(_, result) => {
                    self.value_type(result, "return an owned value, for example a clone")?
                }
            },
        };
        method
            .attrs
            .iter()
            .filter(|it| it.path().is_ident("call"))
            .try_for_each(|it| call.take_options(it))?;
        if let Some(other) =
            self.calls.iter().find(|it| it.stored_name == call.stored_name || it.variant == call.variant)
        {
            if other.is_own {
                return refuse(
                    &call.method,
                    "#[calls] needs this name for a variant of its own; choose another",
                );
            }
            let message =
                format!("this call and `{}` would have the same name in the log or in an enum", other.method);
            return refuse(&call.method, message);
        }
        self.calls.push(call);
        Ok(())
    }

    fn argument(&self, input: &PatType) -> Result<Argument> {
        const OWN_IT: &str = "take an owned value, or a plain `&T`";
        let name = match &*input.pat {
            Pat::Ident(it) if it.subpat.is_none() => it.ident.clone(),
            other => return refuse(other, "give the argument a plain name, under which the log stores it"),
        };
        // A user silences the warning about an unused argument with `_`, and must not change the format by that.
        let bare = name.unraw().to_string();
        let name = match bare.trim_start_matches('_') {
            rest if rest == bare => name,
            rest => syn::parse_str::<Ident>(rest)
                .or_else(|_| syn::parse_str(&format!("r#{rest}")))
                .unwrap_or(name),
        };
        let support = {
            let core = &self.core;
            quote::quote!(#core::internal::calls::support)
        };
        let (given, owned) = match ungrouped(&input.ty) {
            other if is_context(other) && self.app.is_some() => {
                return refuse(other, "leave this argument out, and call `context()` on the transaction");
            }
            other if is_context(other) => {
                return refuse(other, "the `Context` must be the first argument after `self`");
            }
            Type::Reference(it) if is_context(&it.elem) => return refuse(it, "take the `Context` by value"),
            Type::Reference(it) if it.mutability.is_some() || it.lifetime.is_some() => {
                return refuse(it, OWN_IT);
            }
            Type::Reference(it) => {
                let target = self.value_type(&it.elem, OWN_IT)?;
                let owned = match &target {
                    Type::Slice(syn::TypeSlice { elem, .. }) => parse_quote!(#support::Vec<#elem>),
                    _ if last_name(&target).is_some_and(|it| it == "str") => parse_quote!(#support::String),
                    _ => parse_quote!(<#target as #support::ToOwned>::Owned),
                };
                (parse_quote!(&#target), owned)
            }
            Type::ImplTrait(it) => {
                let Some(target) = target_of_into(it) else {
                    return refuse(
                        it,
                        "this value is sent between processes, so name its type, or take `impl Into<T>`",
                    );
                };
                let owned = self.value_type(target, OWN_IT)?;
                (parse_quote!(impl ::core::convert::Into<#owned>), owned)
            }
            other => self.value_type(other, OWN_IT).map(|it| (it.clone(), it))?,
        };
        let serde = input.attrs.iter().filter(|it| it.path().is_ident("serde")).cloned().collect();
        Ok(Argument { name, given, owned, serde })
    }

    /// Returns `written` as it reads outside the `impl` block. Fails with `advice` unless it can be a field of an enum.
    fn value_type(&self, written: &Type, advice: &str) -> Result<Type> {
        syn::parse2(self.without_self(written.to_token_stream(), advice)?)
    }

    fn without_self(&self, tokens: TokenStream, advice: &str) -> Result<TokenStream> {
        let replace = |token| match token {
            TokenTree::Ident(it) if it == "Self" => Ok(self.state.to_token_stream()),
            TokenTree::Ident(it) if it == "impl" => {
                refuse(it, "this value is sent between processes, so name its type")
            }
            TokenTree::Punct(it) if it.as_char() == '&' => {
                refuse(it, format!("this value is sent between processes, so {advice}"))
            }
            TokenTree::Group(it) => {
                let mut group = Group::new(it.delimiter(), self.without_self(it.stream(), advice)?);
                group.set_span(it.span());
                Ok(group.into_token_stream())
            }
            other => Ok(other.into()),
        };
        tokens.into_iter().map(replace).collect()
    }
}

fn check_signature(method: &ImplItemFn, name: &str) -> Result<()> {
    const HELPER: &str = "if it is a helper, move it to another `impl` block";
    let signature = &method.sig;
    if TAKEN.split(' ').any(|it| it == name) {
        let message = format!(
            "a node's handle has its own method `{name}`, which Rust would call instead; choose another name, such as \
             `{name}_entry`"
        );
        refuse(&signature.ident, message)
    } else if let Some(keyword) = &signature.asyncness {
        refuse(keyword, format!("a call runs on the state at once, and cannot be async; {HELPER}"))
    } else if !signature.generics.params.is_empty() {
        refuse(&signature.generics, format!("a call cannot be generic; {HELPER}"))
    } else if let Some(condition) = method.attrs.iter().find(|it| it.path().is_ident("cfg")) {
        refuse(
            condition,
            format!("every build must know every call in the log, so a call takes no `cfg`; {HELPER}"),
        )
    } else {
        Ok(())
    }
}

impl Call {
    fn take_options(&mut self, attribute: &Attribute) -> Result<()> {
        attribute.parse_nested_meta(|option| {
            if option.path.is_ident("name") {
                self.stored_name = option.value()?.parse::<LitStr>()?.value();
            } else if !option.path.is_ident("level") {
                return Err(
                    option.error("the options of #[call] are `name = \"stored_name\"` and `level = 1`")
                );
            } else if self.is_command {
                self.level = Some(option.value()?.parse()?);
            } else {
                return Err(
                    option.error("a query runs on one node and is not in the log, so it needs no level")
                );
            }
            Ok(())
        })
    }
}

/// Looks through the invisible group that a declarative macro puts around a type.
pub(crate) fn ungrouped(written: &Type) -> &Type {
    if let Type::Group(group) = written { ungrouped(&group.elem) } else { written }
}

pub(crate) fn last_name(written: &Type) -> Option<&Ident> {
    if let Type::Path(it) = ungrouped(written) { it.path.segments.last().map(|it| &it.ident) } else { None }
}

/// Returns `T` if `written` is `impl Into<T>`.
fn target_of_into(written: &syn::TypeImplTrait) -> Option<&Type> {
    let [syn::TypeParamBound::Trait(bound)] = Vec::from_iter(&written.bounds)[..] else { return None };
    let name = bound.path.segments.last().filter(|it| it.ident == "Into")?;
    let syn::PathArguments::AngleBracketed(arguments) = &name.arguments else { return None };
    if let Some(syn::GenericArgument::Type(target)) = arguments.args.first() { Some(target) } else { None }
}

/// Returns whether `written` is a reference to one of SQLite's transactions, such as `&Write<'_>`.
fn is_transaction(written: &Type) -> bool {
    let Type::Reference(reference) = ungrouped(written) else { return false };
    let Type::Path(path) = ungrouped(&reference.elem) else { return false };
    path.path
        .segments
        .last()
        .is_some_and(|it| (it.ident == "Write" || it.ident == "Read") && !it.arguments.is_none())
}

fn is_context(written: &Type) -> bool {
    last_name(written).is_some_and(|it| it == "Context")
}

/// Turns `add_user` into `AddUser`.
fn variant_of(method: &Ident) -> Result<Ident> {
    let capitalize = |word: &str| {
        let mut letters = word.chars();
        letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect::<String>()
    };
    let name: String = method.unraw().to_string().split('_').map(capitalize).collect();
    match syn::parse_str::<Ident>(&name) {
        Ok(name) => Ok(format_ident!("{name}", span = method.span())),
        Err(_) => refuse(method, "this name gives no name for a variant of an enum; begin it with a letter"),
    }
}
