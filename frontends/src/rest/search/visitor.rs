//! The caller of a read that a public catalog serves without a session.

use std::sync::Arc;

use agora_proto::common::Role;
use axum::extract::FromRequestParts;
use axum::http::header;
use axum::http::request::Parts;

use crate::app::{App, Context};
use crate::auth::token::Token;
use crate::problem::Problem;

/// Anonymous only on a buyer frontend with `public_catalog`, and only without an `Authorization` header.
pub struct Visitor(Option<Token>);

impl FromRequestParts<Arc<App>> for Visitor {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, app: &Arc<App>) -> Result<Self, Problem> {
        let is_public = app.role == Role::Buyer && app.shop.public_catalog;
        if is_public && !parts.headers.contains_key(header::AUTHORIZATION) {
            return Ok(Visitor(None));
        }
        Token::from_request_parts(parts, app).await.map(Some).map(Visitor)
    }
}

impl Visitor {
    /// Runs `read` while the session, if any, is checked. An authentication error takes precedence.
    pub async fn read<T>(
        &self,
        context: &Context,
        read: impl Future<Output = Result<T, Problem>>,
    ) -> Result<T, Problem> {
        match &self.0 {
            Some(token) => context.user_and(token, read).await.map(|(_, answer)| answer),
            None => read.await,
        }
    }
}
