//! Generates the function that takes the lock, runs the body and releases the lock. The generated
//! code calls the functions in `__locked.rs` of `lock-core`.

use proc_macro2::{Span, TokenStream};
use quote::{quote, quote_spanned};
use syn::ext::IdentExt;
use syn::spanned::Spanned;
use syn::{Error, Ident, Result};

use crate::arguments::Arguments;
use crate::function::{Body, Function, inferred};
use crate::template::{Piece, Template, Value};

pub(crate) fn locked(arguments: TokenStream, item: TokenStream) -> TokenStream {
    let expanded = syn::parse2(arguments).and_then(|arguments: Arguments| {
        let function: Function = syn::parse2(item.clone())?;
        expand(&arguments, &function)
    });
    expanded.unwrap_or_else(|error| {
        // The function itself is kept, so that its callers do not cause more errors.
        let error = error.into_compile_error();
        quote! { #error #item }
    })
}

fn expand(arguments: &Arguments, function: &Function) -> Result<TokenStream> {
    let block = match &function.body {
        Body::Async(block) => {
            // Unreachable code that gives the body its return type, as an `async fn` would.
            let (output, value) = (inferred(&function.output), internal("value"));
            let body = quote! {
                if let ::core::option::Option::Some(#value) = ::core::option::Option::None::<#output> {
                    return #value;
                }
                #block
            };
            under_lock(arguments, function, &body)?
        }
        Body::Boxed { pin, block } => {
            let stmts = &block.stmts;
            let body = under_lock(arguments, function, &quote!(#(#stmts)*))?;
            quote! { #pin(async move { #body }) }
        }
    };
    let Function {
        attributes,
        visibility,
        signature,
        ..
    } = function;
    let block = quote_spanned!(function.body_span=> { #block });
    Ok(quote! { #(#attributes)* #visibility #signature #block })
}

/// Puts `body` into an async block between acquiring and releasing the lock.
fn under_lock(
    arguments: &Arguments,
    function: &Function,
    body: &TokenStream,
) -> Result<TokenStream> {
    let support = support(arguments);
    let [
        returns,
        lock,
        guard,
        error,
        future,
        outcome,
        failed,
        finished,
    ] = [
        "returns", "lock", "guard", "error", "future", "outcome", "failed", "finished",
    ]
    .map(internal);
    let known = function.arguments();
    if let Some(name) = arguments.guard.iter().find(|name| known.contains(name)) {
        let message = format!(
            "the function already has an argument `{name}`: choose another name for the guard, as \
             in `guard = held`"
        );
        return Err(Error::new(name.span(), message));
    }
    let guard_for_body = arguments
        .guard
        .iter()
        .map(|name| quote!(let #name = #guard;));
    let lock_or_error = lock_expression(arguments, &known)?;
    let output = inferred(&function.output);
    check_skipping(arguments, function)?;
    let none = quote!(::core::result::Result::Ok(::core::option::Option::None));
    let skip = arguments
        .skip
        .map(|_| quote!(::core::result::Result::Err(#error) if #error.is_busy() => return #none,));
    let period = match (&arguments.once_per, arguments.every.map(duration)) {
        (Some(_), _) => quote!(),
        (None, Some(period)) => quote!(::core::option::Option::Some(#period)),
        (None, None) => quote!(::core::option::Option::None),
    };
    let (acquire, run, finish) = match (&arguments.once_per, &*arguments.templates) {
        (Some(_), _) => (
            quote!(acquire_once(#lock)),
            quote!(run_once),
            quote!(finish_once),
        ),
        (None, [_]) if arguments.needs_locks() => {
            (quote!(acquire_to_keep(#lock)), quote!(run), quote!(finish))
        }
        (None, [_]) => (quote!(acquire(#lock)), quote!(run), quote!(finish)),
        (None, _) => (
            quote!(acquire_all(#lock, #period)),
            quote!(run_all),
            quote!(finish_all),
        ),
    };
    let granted = match arguments.once_per {
        Some(_) => quote! {
            ::core::result::Result::Ok(::core::option::Option::Some(#guard)) => #guard,
            #none => return #none,
        },
        None => quote!(::core::result::Result::Ok(#guard) => #guard,),
    };
    // The body keeps its braces because it may begin with attributes. The compiler would warn that
    // the braces of a one-line body are unnecessary.
    Ok(quote! {
        let #returns = #support::returns::<#output>();
        let #lock = #lock_or_error;
        let #guard = match #support::#acquire.await {
            #granted
            #skip
            ::core::result::Result::Err(#error) => return #returns.refused(#error),
        };
        #[allow(unused_braces)]
        let #future = {
            let #guard = &#guard;
            async move {
                #(#guard_for_body)*
                #body
            }
        };
        let #outcome = #support::#run(&#guard, ::core::pin::pin!(#future)).await;
        let #failed = #returns.failed(&#outcome);
        let #finished = #support::#finish(#guard, #failed, #period).await;
        #returns.output(#outcome, #finished)
    })
}

/// An expression of type `Result<L, LockError>`. `L` is a `LockSet` for several keys, a `OncePer`
/// with `once_per`, a `DistributedLock` with `every`, and otherwise an `Arc<dyn Lock>`.
fn lock_expression(arguments: &Arguments, known: &[Ident]) -> Result<TokenStream> {
    let krate = &arguments.krate;
    let support = support(arguments);
    let names = arguments.templates.iter();
    let names = names.map(|template| name(template, &support, known));
    let names = names.collect::<Result<Vec<_>>>()?;
    let locks = match &arguments.locks {
        Some(locks) if arguments.needs_locks() => {
            quote_spanned!(locks.span()=> ::core::result::Result::Ok(&(#locks)))
        }
        Some(locks) => {
            // Errors point to the option, but lints know that the call is not the user's code.
            let span = Span::call_site().located_at(locks.span());
            let provider = quote_spanned!(span=> (&(#locks)).__as_lock_provider());
            quote!(::core::result::Result::Ok(#provider))
        }
        None => quote!(#krate::Locks::global()),
    };
    let options = options(arguments);
    let (create, names) = match &*names {
        [name] if arguments.needs_locks() => (quote!(lock), quote!(#name)),
        [name] => (quote!(provided_lock), quote!(#name)),
        _ => (quote!(lock_all), quote!(&[#(&#names),*])),
    };
    let lock = quote!(#support::#create(#locks, #names, |lock| lock #options));
    Ok(match arguments.locks {
        Some(_) if !arguments.needs_locks() => quote!({ use #support::AsProvider as _; #lock }),
        _ => lock,
    })
}

fn options(arguments: &Arguments) -> TokenStream {
    let krate = &arguments.krate;
    let ttl = arguments
        .ttl
        .map(duration)
        .map(|ttl| quote!(.with_ttl(#ttl)));
    let wait = arguments
        .wait
        .map(duration)
        .map(|wait| quote!(.with_wait(#wait)));
    let renewal = arguments.renew.map(|renew| match renew {
        true => {
            quote!(.with_renewal(<#krate::RenewalPolicy as ::core::default::Default>::default()))
        }
        false => quote!(.with_renewal(#krate::RenewalPolicy::never())),
    });
    let shared = arguments.shared.then(|| quote!(.shared()));
    let at_most = arguments.at_most.map(|holders| quote!(.permits(#holders)));
    let once = arguments.once_per.as_ref();
    let once = once.map(|per| quote!(.once_per(#krate::Per::#per)));
    let any_result = arguments.any_result.then(|| quote!(.any_result()));
    let label = arguments.metric_label.iter();
    quote!(#ttl #wait #renewal #shared #at_most #once #any_result #(.with_metric_label(#label))*)
}

fn duration(duration: std::time::Duration) -> TokenStream {
    let (secs, nanos) = (duration.as_secs(), duration.subsec_nanos());
    quote!(::core::time::Duration::new(#secs, #nanos))
}

/// Rejects an option that skips calls, unless the function can return `Ok(None)`.
fn check_skipping(arguments: &Arguments, function: &Function) -> Result<()> {
    let once = arguments.once_per.as_ref().map(Ident::span);
    let Some(span) = arguments.skip.or(once) else {
        return Ok(());
    };
    if !function.returns_an_option() {
        let mut error = Error::new_spanned(
            &function.output,
            "return a `Result<Option<T>, E>`, because a skipped call returns `Ok(None)`",
        );
        error.combine(Error::new(
            span,
            "this option can skip the function's body, so the function must be able to return \
             `Ok(None)`",
        ));
        return Err(error);
    }
    Ok(())
}

/// The name of a lock.
fn name(template: &Template, support: &TokenStream, known: &[Ident]) -> Result<TokenStream> {
    let Template { pieces, span } = template;
    let pieces = pieces.iter().map(|piece| match piece {
        Piece::Text(text) => Ok(quote!(#support::Piece::Text(#text))),
        Piece::Value(value) => {
            let value = path(value, known, *span)?;
            Ok(quote_spanned!(*span=> #support::Piece::Part(&#value)))
        }
    });
    let pieces = pieces.collect::<Result<Vec<_>>>()?;
    Ok(quote!([#(#pieces),*]))
}

/// The expression `argument.field.field`. It has the span of the key, so that compiler errors point
/// there.
fn path(value: &Value, known: &[Ident], span: Span) -> Result<TokenStream> {
    let Value { argument, fields } = value;
    let Some(binding) = known.iter().find(|known| known.unraw() == argument) else {
        return Err(Error::new(span, unknown(argument, known)));
    };
    let mut binding = binding.clone();
    binding.set_span(binding.span().located_at(span));
    let fields = fields.iter().cloned().map(|mut field| {
        match &mut field {
            syn::Member::Named(name) => name.set_span(span),
            syn::Member::Unnamed(index) => index.span = span,
        }
        field
    });
    Ok(quote_spanned!(span=> #binding #(.#fields)*))
}

fn unknown(argument: &str, known: &[Ident]) -> String {
    if argument == "self" {
        return "the key uses `self`, but the function has no `self` argument".to_owned();
    }
    let known: Vec<_> = known
        .iter()
        .map(|known| format!("`{}`", known.unraw()))
        .collect();
    match &*known {
        [] => format!("unknown argument `{argument}`: the function has no arguments"),
        _ => format!(
            "unknown argument `{argument}`: the function has {}",
            known.join(", ")
        ),
    }
}

fn support(arguments: &Arguments) -> TokenStream {
    let krate = &arguments.krate;
    quote!(#krate::__locked)
}

/// A variable that the body cannot access.
fn internal(name: &str) -> Ident {
    Ident::new(&format!("__{name}"), Span::mixed_site())
}
