//! The port of a server without TLS.

use std::collections::BTreeSet;

use redis::cmd;

use crate::limits::{CLIENT_LIST_BYTES_MAX, SERVER_PORT};
use crate::{ServerClient, ValkeyError};

impl ServerClient {
    /// Opens the port or closes it, and returns whether that has changed anything. Connections that exist stay.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn set_plain_port(&self, open: bool) -> Result<bool, ValkeyError> {
        let port = if open { SERVER_PORT } else { 0 }.to_string();
        let differs = self.config_get(&["port"]).await?.get("port") != Some(&port);
        if differs {
            self.config_set(&[("port", &port)]).await?;
        }
        Ok(differs)
    }

    /// Closes all other connections to the port.
    ///
    /// # Errors
    ///
    /// Any [`ValkeyError`].
    pub async fn close_plain_connections(&self) -> Result<(), ValkeyError> {
        let connection = self.connection();
        connection.expect_long_answer(CLIENT_LIST_BYTES_MAX);
        let all = connection
            .ask_text("CLIENT LIST", cmd("CLIENT").arg("LIST"))
            .await?;
        let port = format!(":{SERVER_PORT}");
        let addresses = all
            .split_whitespace()
            .filter_map(|field| field.strip_prefix("laddr="));
        for address in addresses
            .filter(|it| it.ends_with(&port))
            .collect::<BTreeSet<_>>()
        {
            connection
                .ask(
                    "CLIENT KILL",
                    cmd("CLIENT").arg("KILL").arg("LADDR").arg(address),
                )
                .await?;
        }
        Ok(())
    }
}
