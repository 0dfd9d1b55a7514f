//! Allocates ports for test servers without races between test processes.
//!
//! A process claims a block of ports by listening on the block's first port until it exits, and hands out each of the
//! others once. `tests/clients/harness/ports.py` follows the same protocol.

use std::net::TcpListener;
use std::ops::Range;

use parking_lot::Mutex;

/// Above the ports that Chromium refuses. The last block ends below Linux's ephemeral ports.
const FIRST_PORT: u16 = 11_000;
const BLOCK_LEN: u16 = 100;
const BLOCK_COUNT: u16 = 210;

struct PortAllocator {
    claims: Vec<TcpListener>,
    unused: Range<u16>,
}

impl PortAllocator {
    const fn new() -> Self {
        Self { claims: Vec::new(), unused: 0..0 }
    }

    fn allocate(&mut self) -> u16 {
        loop {
            if let Some(port) = self.unused.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()) {
                return port;
            }
            self.claim_block();
        }
    }

    fn claim_block(&mut self) {
        // Starting at different blocks keeps consecutive tests from reusing each other's ports.
        let start = u16::try_from(std::process::id() % u32::from(BLOCK_COUNT)).expect("a block number");
        let (first, claim) = (start..start + BLOCK_COUNT)
            .map(|block| FIRST_PORT + block % BLOCK_COUNT * BLOCK_LEN)
            .find_map(|first| Some((first, TcpListener::bind(("127.0.0.1", first)).ok()?)))
            .expect("a block of ports that no other test process has claimed");
        self.claims.push(claim);
        self.unused = first + 1..first + BLOCK_LEN;
    }
}

/// Returns an unused port that no other test gets while this process runs.
pub fn free_port() -> u16 {
    static ALLOCATOR: Mutex<PortAllocator> = Mutex::new(PortAllocator::new());
    ALLOCATOR.lock().allocate()
}

#[test]
fn two_allocators_never_return_the_same_port() {
    let mut allocators = [PortAllocator::new(), PortAllocator::new()];
    let ports: std::collections::BTreeSet<u16> = (0..300).map(|turn| allocators[turn % 2].allocate()).collect();
    assert_eq!(ports.len(), 300);
}
