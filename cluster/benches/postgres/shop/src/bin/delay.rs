//! `delay MICROSECONDS PORT`: a TCP proxy to a port on loopback, which delays each direction by that long.
//!
//! It prints its own port. Threads sleep far more exactly than the timers of an async runtime.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::sync_channel;
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// Reads that wait for their time, in each direction.
const QUEUED_MAX: usize = 1_024;

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (queue, queued) = sync_channel(QUEUED_MAX);
    spawn(move || {
        let mut buffer = [0; 1 << 16];
        while let Ok(length @ 1..) = from.read(&mut buffer)
            && queue.send((Instant::now() + delay, buffer[..length].to_vec())).is_ok()
        {}
    });
    spawn(move || {
        let written = queued.into_iter().try_for_each(|(due, bytes)| {
            sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)
        });
        to.shutdown(Shutdown::Both).and(written)
    });
}

fn main() -> Result<()> {
    let [_, delay, port] = &Vec::from_iter(std::env::args())[..] else {
        bail!("usage: delay MICROSECONDS PORT")
    };
    let (delay, port) = (Duration::from_micros(delay.parse()?), port.parse::<u16>()?);
    let listener = TcpListener::bind("127.0.0.1:0")?;
    println!("{}", listener.local_addr()?.port());
    loop {
        let (client, _) = listener.accept()?;
        let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else { continue };
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        forward(client.try_clone()?, server.try_clone()?, delay);
        forward(server, client, delay);
    }
}
