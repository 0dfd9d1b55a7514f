//! Reuses the buffers that carry blocks from the threads that read them to those that send them.
//!
//! mimalloc takes back a large allocation that another thread has freed only after about a hundred further ones. With a
//! new buffer for each block, one large object would hold a gigabyte.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

/// Shorter blocks are not worth a copy.
const MIN_POOLED_LEN: usize = 32 << 10;

/// Holds at most as many buffers as were in use at one time.
#[derive(Clone, Default)]
pub struct BlockBuffers(Arc<Mutex<Vec<Vec<u8>>>>);

struct LentBuffer {
    bytes: Vec<u8>,
    pool: BlockBuffers,
}

impl BlockBuffers {
    /// Returns a copy of `block` for another thread. Call it on the thread that allocated `block`.
    pub fn hand_over(&self, block: Vec<u8>) -> Bytes {
        if block.len() < MIN_POOLED_LEN {
            return block.into();
        }
        let mut bytes = self.0.lock().pop().unwrap_or_default();
        bytes.clear();
        bytes.reserve_exact(block.len().next_power_of_two());
        bytes.extend_from_slice(&block);
        Bytes::from_owner(LentBuffer { bytes, pool: self.clone() })
    }
}

impl AsRef<[u8]> for LentBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for LentBuffer {
    fn drop(&mut self) {
        self.pool.0.lock().push(std::mem::take(&mut self.bytes));
    }
}

#[test]
fn a_buffer_is_reused_once_its_last_reference_is_gone() {
    let buffers = BlockBuffers::default();
    let first = buffers.hand_over(vec![1; 1 << 20]);
    let address = first.as_ptr();
    let tail = first.slice(5..);
    drop(first);
    let second = buffers.hand_over(vec![2; 1 << 20]);
    assert!(second.as_ptr() != address && tail.iter().all(|byte| *byte == 1));
    drop(tail);
    let third = buffers.hand_over(vec![3; MIN_POOLED_LEN]);
    assert_eq!((third.as_ptr(), &third[..]), (address, &[3; MIN_POOLED_LEN][..]));
}
