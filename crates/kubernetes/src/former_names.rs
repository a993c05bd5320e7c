//! Methods under the names that earlier releases gave them. New code uses the methods that they call.

use crate::{ApiError, Change};

#[doc(hidden)]
impl ApiError {
    #[must_use]
    pub fn is_outrun(&self) -> bool {
        self.is_conflict()
    }
}

#[doc(hidden)]
impl Change {
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        self.is_equivalent(other)
    }
}
