//! The cached keys of an issuer of tokens, between the connections that use them and the task of `server` that fetches them.
//!
//! Always holds: a token with a known key never waits, and a failed fetch removes no key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use access::oidc::{KeySet, Providers, Token, Verified};
use tokio::sync::{Notify, watch};

/// How long a token with an unknown key waits for newer keys.
const FETCH_WAIT_MAX: Duration = Duration::from_secs(5);

/// The keys with which one identity provider signs its tokens.
#[derive(Debug)]
pub struct IssuerKeys {
    /// The address of the issuer.
    pub issuer: String,
    /// How often the keys are fetched, if they are without a request.
    pub poll_interval: Option<Duration>,
    /// Its receivers are woken after each fetch.
    keys: watch::Sender<KeySet>,
    wanted: Notify,
}

impl IssuerKeys {
    /// An empty cache for each issuer.
    pub(crate) fn of(providers: &Providers) -> BTreeMap<String, Arc<IssuerKeys>> {
        let caches = providers.all().iter().map(|provider| IssuerKeys {
            issuer: provider.issuer.clone(),
            poll_interval: (provider.poll_s > 0).then(|| Duration::from_secs(provider.poll_s.into())),
            keys: watch::Sender::default(),
            wanted: Notify::new(),
        });
        caches.map(|keys| (keys.issuer.clone(), Arc::new(keys))).collect()
    }

    /// Waits until a client has shown a token with an unknown key.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// Ends a fetch, whether or not `change` has new keys.
    pub fn update(&self, change: impl FnOnce(&mut KeySet)) {
        self.keys.send_modify(change);
    }

    /// Checks the signature of a token, if necessary with keys that were fetched after this call began.
    pub(crate) async fn verify<'t>(&self, token: &'t Token<'_>) -> Option<Verified<'t>> {
        let mut keys = self.keys.subscribe();
        let verifying = async {
            let mut verified = token.verify(&keys.borrow_and_update());
            // The first fetch that ends may have begun before the key was published.
            for _ in 0..2 {
                if verified.is_none() {
                    self.wanted.notify_one();
                    keys.changed().await.ok()?;
                    verified = token.verify(&keys.borrow_and_update());
                }
            }
            verified
        };
        tokio::time::timeout(FETCH_WAIT_MAX, verifying).await.ok()?
    }
}
