//! Methods under the names that earlier releases gave them. New code uses the methods that they call.

use crate::{ServerClient, ValkeyError};

#[doc(hidden)]
impl ServerClient {
    pub async fn is_empty(&self) -> Result<bool, ValkeyError> {
        Ok(self.key_count().await? == 0)
    }
}
