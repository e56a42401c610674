//! Single sign-on: checks the tokens of OpenID Connect providers.
//!
//! A token (RFC 7519) is a header, claims and a signature. Its claims `iss` and `aud` select one of the [`Providers`] that the
//! operator has configured. A key of that issuer's [`KeySet`] (RFC 7517) must have made the signature. The other claims then say who
//! the user is, which roles it has, and until when. `wire` has the conversation, and `server` fetches the keys.
//!
//! Always holds: a token chooses neither a key of its own nor an address. No refusal quotes a token.

mod keys;
mod token;
mod providers;

#[cfg(test)]
mod tests;

pub use keys::{Key, KeySet};
pub use providers::{Principal, Provider, Providers, claimed_user_id};
pub use token::{Refusal, Token, Verified};
