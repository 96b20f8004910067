//! DNS and connections in memory. The line to a machine can be slow or cut.

use crate::clock::{Clock, millis};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::sleep;

/// Bytes that a connection holds in each direction, and that a slow line carries in each period of its delay.
const BUFFER: usize = 64 << 10;

#[derive(Debug, Default)]
struct Machine {
    /// The DNS name that has its address. It is empty after the machine has stopped.
    name: &'static str,
    ports: BTreeMap<u16, UnboundedSender<DuplexStream>>,
    /// Time until which the connections to it carry nothing, ms.
    cut_until: i64,
    /// Delay in each direction, ms.
    delay: i64,
}

#[derive(Debug)]
pub(crate) struct Network {
    clock: Arc<Clock>,
    machines: Mutex<BTreeMap<IpAddr, Machine>>,
}

impl Network {
    pub(crate) fn new(clock: &Arc<Clock>) -> Self {
        Self { clock: Arc::clone(clock), machines: Mutex::default() }
    }

    /// Adds a machine with a new address to a DNS name.
    pub(crate) fn add(&self, name: &'static str) -> IpAddr {
        let mut machines = self.machines.lock();
        // This range is reserved for tests.
        let ip = Ipv4Addr::from_bits(Ipv4Addr::new(198, 18, 0, 1).to_bits() + machines.len() as u32).into();
        machines.insert(ip, Machine { name, ..Machine::default() });
        ip
    }

    /// Removes a machine from DNS, and refuses new connections to it.
    pub(crate) fn remove(&self, ip: IpAddr) {
        self.change(ip, |machine| *machine = Machine::default());
    }

    pub(crate) fn cut(&self, ip: IpAddr, duration: i64) {
        self.change(ip, |machine| machine.cut_until = machine.cut_until.max(self.clock.now() + duration));
    }

    pub(crate) fn delay(&self, ip: IpAddr, delay: i64) {
        self.change(ip, |machine| machine.delay = delay);
    }

    pub(crate) fn is_impaired(&self, ip: IpAddr) -> bool {
        self.change(ip, |machine| machine.cut_until > self.clock.now() || machine.delay > 0)
    }

    fn change<T>(&self, ip: IpAddr, change: impl FnOnce(&mut Machine) -> T) -> T {
        change(self.machines.lock().get_mut(&ip).unwrap())
    }

    pub(crate) fn resolve(&self, name: &str) -> Vec<IpAddr> {
        self.machines.lock().iter().filter(|(_, machine)| machine.name == name).map(|(ip, _)| *ip).collect()
    }

    pub(crate) fn listen(&self, address: SocketAddr) -> UnboundedReceiver<DuplexStream> {
        let (sender, connections) = unbounded_channel();
        self.change(address.ip(), |machine| machine.ports.insert(address.port(), sender));
        connections
    }

    /// Opens a connection that has no faults, as a client on the same machine does.
    pub(crate) fn connect_locally(&self, address: SocketAddr) -> io::Result<DuplexStream> {
        let (client, server) = tokio::io::duplex(BUFFER);
        let accepted = self.change(address.ip(), |machine| machine.ports.get(&address.port())?.send(server).ok());
        accepted.map(|()| client).ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
    }

    pub(crate) async fn connect(self: Arc<Self>, address: SocketAddr) -> io::Result<DuplexStream> {
        self.travel(address.ip()).await;
        let (from_server, to_server) = tokio::io::split(self.connect_locally(address)?);
        let (client, line) = tokio::io::duplex(BUFFER);
        let (from_client, to_client) = tokio::io::split(line);
        tokio::spawn(Arc::clone(&self).carry(address.ip(), from_client, to_server));
        tokio::spawn(self.carry(address.ip(), from_server, to_client));
        Ok(client)
    }

    async fn carry(self: Arc<Self>, ip: IpAddr, mut from: ReadHalf<DuplexStream>, mut to: WriteHalf<DuplexStream>) {
        let mut bytes = Vec::with_capacity(BUFFER);
        while from.read_buf(&mut bytes).await.is_ok_and(|count| count > 0) {
            self.travel(ip).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
            bytes.clear();
        }
        self.travel(ip).await;
        let _ = to.shutdown().await;
    }

    async fn travel(&self, ip: IpAddr) {
        let duration = self.change(ip, |machine| (machine.cut_until - self.clock.now()).max(0) + machine.delay);
        if duration > 0 {
            sleep(millis(duration)).await;
        }
    }
}
