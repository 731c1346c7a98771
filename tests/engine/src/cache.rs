//! A paged KV cache with prefix caching and LRU eviction, modelled on vLLM's block pool
//! (`vllm/v1/core/block_pool.py`).
//!
//! A full block is identified by a hash that also covers all tokens before it. An unreferenced
//! block keeps its content and joins the free queue, and an allocation evicts the head of that
//! queue. A request releases its blocks in reverse order, so the end of a prompt is evicted before
//! its start. Blocks that were never used are allocated first. Duplicate blocks that were computed
//! concurrently are all kept, and a lookup returns the first.
//!
//! vLLM reserves one of `num_gpu_blocks` for padding.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

use super::tokens::TokenBlockHash;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BlockId(u32);

#[derive(Debug, Default)]
struct Block {
    hash: Option<TokenBlockHash>,
    references: u32,
    /// Neighbours in the free queue, while the block is unreferenced.
    previous: Option<BlockId>,
    next: Option<BlockId>,
    /// The next block with the same hash.
    duplicate: Option<BlockId>,
}

/// Uses a block's hash as it is. Hashing it again would dominate the cost of long prompts.
#[derive(Default)]
struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |state, &byte| state.rotate_left(8) ^ u64::from(byte));
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The cache. Its memory grows with the blocks that were ever used, up to the capacity.
#[derive(Debug)]
pub struct KvCache {
    capacity: usize,
    prefix_caching: bool,
    /// The blocks that were used at least once, indexed by [`BlockId`].
    blocks: Vec<Block>,
    /// The first block of each hash.
    by_hash: HashMap<TokenBlockHash, BlockId, BuildHasherDefault<IdentityHasher>>,
    free_head: Option<BlockId>,
    free_tail: Option<BlockId>,
    free_count: usize,
}

impl KvCache {
    pub fn new(capacity: u32, prefix_caching: bool) -> Self {
        Self {
            capacity: usize::try_from(capacity).unwrap_or(usize::MAX),
            prefix_caching,
            blocks: Vec::new(),
            by_hash: HashMap::default(),
            free_head: None,
            free_tail: None,
            free_count: 0,
        }
    }

    pub fn capacity(&self) -> usize {
        self.capacity
    }

    /// The number of referenced blocks.
    pub fn used(&self) -> usize {
        self.blocks.len() - self.free_count
    }

    /// The number of distinct cached blocks.
    pub fn cached(&self) -> usize {
        self.by_hash.len()
    }

    /// The number of leading `hashes` whose blocks are cached.
    pub fn matched(&self, hashes: &[TokenBlockHash]) -> usize {
        hashes.iter().take_while(|hash| self.by_hash.contains_key(hash)).count()
    }

    /// Whether a new request with the cached `hits` could grow to `total` blocks.
    pub fn fits(&self, hits: &[TokenBlockHash], total: usize) -> bool {
        let ids = hits.iter().filter_map(|hash| self.by_hash.get(hash));
        total <= self.free()
            || total <= self.free() + ids.filter(|&&id| self.block(id).references > 0).count()
    }

    /// Caches as many leading `hashes` as fit, as the most recently used blocks.
    pub fn store(&mut self, hashes: &[TokenBlockHash]) {
        let hashes = hashes.get(..self.free()).unwrap_or(hashes);
        let (hits, new) = hashes.split_at(self.matched(hashes));
        let mut blocks = Vec::with_capacity(hashes.len());
        if self.grow(&mut blocks, hits, hashes.len()) {
            for (&id, &hash) in blocks.iter().skip(hits.len()).zip(new) {
                self.fill(id, hash);
            }
            self.release(&blocks);
        }
    }

    /// Grows a request's `blocks` to `total`: first the cached blocks for `hits`, then new ones.
    /// Returns false and changes nothing if too few blocks are free.
    ///
    /// All `hits` must be cached, and only a request without blocks may have any.
    #[must_use]
    pub fn grow(
        &mut self,
        blocks: &mut Vec<BlockId>,
        hits: &[TokenBlockHash],
        total: usize,
    ) -> bool {
        debug_assert!(hits.is_empty() || blocks.is_empty(), "hits come before all other blocks");
        if hits.is_empty() && total <= blocks.len() {
            return true;
        }
        let hit_ids: Vec<BlockId> =
            hits.iter().filter_map(|hash| self.by_hash.get(hash).copied()).collect();
        debug_assert_eq!(hit_ids.len(), hits.len(), "hits are looked up in the same step");
        let idle = hit_ids.iter().filter(|&&id| self.block(id).references == 0).count();
        let fresh = total.saturating_sub(blocks.len() + hit_ids.len());
        if self.free() < idle + fresh {
            return false;
        }
        // Reference the hits first, so that the allocations below cannot evict them.
        for id in hit_ids {
            self.reference(id);
            blocks.push(id);
        }
        for _ in 0..fresh {
            blocks.push(self.allocate());
        }
        true
    }

    /// Makes the full block `id`, which the caller references, available to lookups of `hash`.
    pub fn fill(&mut self, id: BlockId, hash: TokenBlockHash) {
        if !self.prefix_caching {
            return;
        }
        debug_assert!(self.block(id).hash.is_none(), "a block is filled once");
        self.block_mut(id).hash = Some(hash);
        let Some(&first) = self.by_hash.get(&hash) else {
            self.by_hash.insert(hash, id);
            return;
        };
        let mut last = first;
        while let Some(duplicate) = self.block(last).duplicate {
            last = duplicate;
        }
        self.block_mut(last).duplicate = Some(id);
    }

    /// Releases the blocks of one request, given in prompt order.
    pub fn release(&mut self, blocks: &[BlockId]) {
        for &id in blocks.iter().rev() {
            let block = self.block_mut(id);
            block.references = block.references.saturating_sub(1);
            if block.references == 0 {
                self.enqueue(id);
            }
        }
    }

    /// The number of unreferenced blocks, whether or not they have content.
    pub fn free(&self) -> usize {
        self.capacity - self.used()
    }

    fn reference(&mut self, id: BlockId) {
        if self.block(id).references == 0 {
            self.dequeue(id);
        }
        self.block_mut(id).references += 1;
    }

    /// Takes an unused block, or evicts the first of the free queue.
    fn allocate(&mut self) -> BlockId {
        if self.blocks.len() < self.capacity {
            let id = BlockId(u32::try_from(self.blocks.len()).expect("capacity is a u32"));
            self.blocks.push(Block { references: 1, ..Block::default() });
            return id;
        }
        let id = self.free_head.expect("the caller counted the free blocks");
        self.evict(id);
        self.reference(id);
        id
    }

    fn evict(&mut self, id: BlockId) {
        let Some(hash) = self.block_mut(id).hash.take() else {
            return;
        };
        let next_duplicate = self.block_mut(id).duplicate.take();
        let first = *self.by_hash.get(&hash).expect("a hashed block is known");
        if first == id {
            match next_duplicate {
                Some(duplicate) => self.by_hash.insert(hash, duplicate),
                None => self.by_hash.remove(&hash),
            };
            return;
        }
        let mut before = first;
        while let Some(duplicate) =
            self.block(before).duplicate.filter(|&duplicate| duplicate != id)
        {
            before = duplicate;
        }
        self.block_mut(before).duplicate = next_duplicate;
    }

    fn enqueue(&mut self, id: BlockId) {
        let previous = self.free_tail.replace(id);
        let block = self.block_mut(id);
        block.previous = previous;
        block.next = None;
        match previous {
            Some(previous) => self.block_mut(previous).next = Some(id),
            None => self.free_head = Some(id),
        }
        self.free_count += 1;
    }

    fn dequeue(&mut self, id: BlockId) {
        let block = self.block_mut(id);
        let (previous, next) = (block.previous.take(), block.next.take());
        match previous {
            Some(previous) => self.block_mut(previous).next = next,
            None => self.free_head = next,
        }
        match next {
            Some(next) => self.block_mut(next).previous = previous,
            None => self.free_tail = previous,
        }
        self.free_count -= 1;
    }

    fn block(&self, id: BlockId) -> &Block {
        self.blocks.get(id.0 as usize).expect("ids come from this cache")
    }

    fn block_mut(&mut self, id: BlockId) -> &mut Block {
        self.blocks.get_mut(id.0 as usize).expect("ids come from this cache")
    }
}

#[cfg(test)]
mod tests;
