//! Stores, verifies and expires tokens.

use std::sync::Arc;

use kelson_model::code::Code;
use kelson_model::id::{Digest, TokenId};
use kelson_model::request::Refusal;
use kelson_model::time::{ClusterTime, WallTime};

use super::State;
use crate::record::TokenRecord;
use crate::reply::refusal;

impl State {
    /// Verifies a presented token.
    ///
    /// # Errors
    /// It is unknown, has another secret or has expired. All cases give the same error.
    pub fn verify_token(
        &self,
        id: TokenId,
        hash: &Digest,
        now: ClusterTime,
        wall: WallTime,
    ) -> Result<&Arc<TokenRecord>, Refusal> {
        let known = self.tokens.get(&id);
        let known = known.filter(|token| token.hash == *hash && !token.has_expired(now, wall));
        known.ok_or_else(invalid_token)
    }

    pub(crate) fn put_token(&mut self, token: TokenRecord) {
        self.records.tokens.insert(token.id, Arc::new(token));
    }

    pub(crate) fn drop_token(&mut self, id: TokenId) {
        self.records.tokens.remove(&id);
        self.bump_rules_revision();
    }

    /// Deletes the expired tokens.
    pub(crate) fn drop_expired_tokens(&mut self, now: ClusterTime, wall: WallTime) {
        let tokens = &mut self.records.tokens;
        let expired = tokens.values().filter(|token| token.has_expired(now, wall));
        let expired: Vec<TokenId> = expired.map(|token| token.id).collect();
        for id in expired {
            tokens.remove(&id);
        }
    }
}

/// The error for any invalid token.
pub(crate) fn invalid_token() -> Refusal {
    refusal(
        Code::TokenRefused,
        "invalid token: it was already used, has expired or was revoked",
        "create a new one: kelson token create",
    )
}
