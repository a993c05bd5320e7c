//! Accepts clients, and lets them wait until there is a primary.

use std::{io, net::SocketAddr, rc::Rc};

use futures::{FutureExt as _, future::join_all};
use rustix::{
    net::sockopt,
    process::{Resource, getrlimit, setrlimit},
};
use tokio::{
    io::Interest,
    net::{TcpListener, TcpSocket, TcpStream, lookup_host},
    task::spawn_local,
    time::{Instant, sleep, timeout},
};
use tracing::{debug, info, warn};

use crate::{
    data::gateway_files::GatewayFile,
    unit::limits::{
        GATEWAY_BACKLOG, GATEWAY_HOLD_LIMIT, GATEWAY_OWN_FILES, GATEWAY_PERIOD, HTTP_ACCEPT_RETRY,
        WATCH_PERIOD,
    },
};
use valkey::limits::{
    CLIENTS_RESERVED, CONNECT_TIMEOUT, SERVER_PORT, SERVER_TLS_PORT, TCP_KEEPALIVE,
};

use super::{Gateway, hub::Primary, relay, within};

/// Listens on the ports that the configuration names, for as long as this future is polled. Connections outlast a
/// change of the ports.
pub(super) async fn serve(gateway: &Rc<Gateway>) {
    let sockets = raise_file_limit();
    let mut file = gateway.file.subscribe();
    loop {
        let wanted = ports(&file.borrow_and_update());
        gateway.state.borrow_mut().trouble = None;
        let listeners = wanted
            .iter()
            .map(|(own, of_server)| listen(gateway, *own, *of_server, sockets));
        tokio::select! {
            _ = join_all(listeners), if !wanted.is_empty() => {}
            _ = file.wait_for(|it| ports(it) != wanted) => {}
        }
    }
}

/// Returns each port of the gateway with the server's port to which it leads.
fn ports(file: &GatewayFile) -> Vec<(u16, u16)> {
    let plain = file
        .port
        .filter(|_| !file.tls_only)
        .map(|it| (it, SERVER_PORT));
    let tls = file.port.map(|it| (it.saturating_add(1), SERVER_TLS_PORT));
    plain.into_iter().chain(tls).collect()
}

/// Returns for how many clients the process may open sockets.
fn raise_file_limit() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        warn!(%error, "Cannot raise the limit of open files");
    }
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    files.saturating_sub(GATEWAY_OWN_FILES) / 2
}

async fn listen(gateway: &Rc<Gateway>, port: u16, of_server: u16, sockets: u64) {
    let listener = bind(gateway, port).await;
    info!(port, "Accepting clients");
    loop {
        let client = match listener.accept().await {
            Ok((client, _)) => client,
            Err(error) => {
                debug!(%error, "Cannot accept a client");
                sleep(HTTP_ACCEPT_RETRY).await;
                continue;
            }
        };
        // The server refuses first, and tells the client why.
        let limit = u64::from(gateway.file().connections_max) + 2 * u64::from(CLIENTS_RESERVED);
        let mut counters = gateway.hub.counters.borrow_mut();
        counters.accepted += 1;
        if counters.connections >= limit.min(sockets) {
            counters.refused += 1;
            continue;
        }
        counters.connections += 1;
        let guest = Guest {
            gateway: Rc::clone(gateway),
            id: counters.accepted,
        };
        spawn_local(guest.admit(client, of_server));
    }
}

/// Binds to the port, as soon as that is possible.
async fn bind(gateway: &Gateway, port: u16) -> TcpListener {
    let mut said = None;
    loop {
        let address = gateway.file().address.clone();
        let bound = async {
            let found = lookup_host((address.as_str(), port)).await?.next();
            listener_at(found.ok_or(io::ErrorKind::AddrNotAvailable)?)
        };
        let bound = bound.await;
        {
            let trouble = &mut gateway.state.borrow_mut().trouble;
            match bound {
                Ok(listener) => {
                    trouble.take_if(|it| Some(&*it) == said.as_ref());
                    return listener;
                }
                Err(error) => {
                    let text = format!(
                        "cannot listen on port {port} ({}); change gateway-port",
                        error.kind()
                    );
                    if said.replace(text.clone()).is_none() {
                        warn!(address, port, %error, "Cannot listen; set gateway-port to a free port");
                    }
                    *trouble = Some(text);
                }
            }
        }
        sleep(WATCH_PERIOD).await;
    }
}

fn listener_at(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(GATEWAY_BACKLOG)
}

/// A client, for as long as it is connected.
struct Guest {
    gateway: Rc<Gateway>,
    id: u64,
}

impl Guest {
    /// Connects the client to the primary. The relay is a task of its own, which the end of the session aborts.
    async fn admit(self, client: TcpStream, port: u16) {
        let (gateway, begun) = (Rc::clone(&self.gateway), Instant::now());
        gateway.hub.count(|it| it.waiting += 1);
        let server = timeout(GATEWAY_HOLD_LIMIT, connect(&gateway, port)).await;
        gateway.hub.count(|it| it.waiting -= 1);
        // A client that has given up may have repeated its request on another connection.
        let has_left = begun.elapsed() > GATEWAY_PERIOD
            && (client.ready(Interest::READABLE).now_or_never())
                .is_some_and(|it| it.is_ok_and(tokio::io::Ready::is_read_closed));
        let Some(server) = server.ok().flatten().filter(|_| !has_left) else {
            return gateway.hub.count(|it| it.refused += 1);
        };
        for stream in [&client, &server] {
            // The server notices dead clients in the same way. A socket that has failed fails again at its first use.
            let _ = stream.set_nodelay(true);
            let _ = sockopt::set_socket_keepalive(stream, true);
            let _ = sockopt::set_tcp_keepidle(stream, TCP_KEEPALIVE);
            let _ = sockopt::set_tcp_keepintvl(stream, TCP_KEEPALIVE / 3);
        }
        let id = self.id;
        let task = spawn_local(async move {
            let guest = self;
            if let Err(error) = relay::run(&guest.gateway.hub, id, client, server).await {
                debug!(%error, "A connection has failed");
            }
        });
        gateway.hub.admit(id, task.abort_handle());
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.gateway.hub.dismiss(self.id);
        self.gateway.hub.count(|it| it.connections -= 1);
    }
}

/// Connects to the primary, once that has passed a barrier; `None` if it works and does not take the connection.
async fn connect(gateway: &Gateway, port: u16) -> Option<TcpStream> {
    let mut refused_by: Option<Primary> = None;
    loop {
        let primary = gateway.hub.confirmed_primary().await;
        if refused_by.is_some_and(|it| Rc::ptr_eq(&it, &primary)) {
            return None;
        }
        let server = within(CONNECT_TIMEOUT, gateway.network.relay_to(&primary, port)).await;
        if server.is_some() && gateway.hub.is_current(&primary) {
            return server;
        }
        refused_by = Some(primary);
    }
}
