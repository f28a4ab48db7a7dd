//! Nodes up to release dceeebc report an unknown call as malformed, and only its text tells the two apart.

use agora_proto::internal::unknown_call_response;
use bytes::Bytes;

use crate::attempts::CallError;
use crate::schema::Schema;

/// Turns such a failure into the response of a current node, if the schema can express that.
pub(crate) fn from_older_node<S: Schema>(error: CallError) -> Result<Bytes, CallError> {
    let is_unknown = |why: &str| why.contains("of a later version") || why.contains("that is known");
    match error {
        CallError::Malformed(why) if S::HAS_UNKNOWN_CALL && is_unknown(&why) => Ok(unknown_call_response()),
        error => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::internal::Product;

    #[test]
    fn only_an_unknown_call_becomes_a_response_and_not_for_a_released_schema() {
        for text in ["a query without a body, or of a later version", "no command that is known"] {
            let error = CallError::Malformed(text.into());
            assert_eq!(from_older_node::<Product>(error.clone()), Ok(unknown_call_response()));
            assert_eq!(from_older_node::<crate::Product>(error.clone()), Err(error));
        }
        assert!(from_older_node::<Product>(CallError::Malformed("no item id".into())).is_err());
    }
}
