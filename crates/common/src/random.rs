//! The randomness interface. Like time, randomness is passed in so that decisions are reproducible.

use std::sync::Arc;

use parking_lot::Mutex;
use rand::rngs::{StdRng, SysRng};
use rand::{Rng, SeedableRng, TryRng};

/// A source of random bits. Only the system implementation is suitable for tokens.
pub trait Random: Send + Sync + 'static {
    fn fill(&self, bytes: &mut [u8]);

    fn u128(&self) -> u128 {
        let mut bytes = [0; 16];
        self.fill(&mut bytes);
        u128::from_be_bytes(bytes)
    }

    fn u64(&self) -> u64 {
        let mut bytes = [0; 8];
        self.fill(&mut bytes);
        u64::from_be_bytes(bytes)
    }

    fn u32(&self) -> u32 {
        let mut bytes = [0; 4];
        self.fill(&mut bytes);
        u32::from_be_bytes(bytes)
    }
}

pub type SharedRandom = Arc<dyn Random>;

/// An unpredictable generator seeded by the kernel.
pub struct SystemRandom(Mutex<StdRng>);

impl SystemRandom {
    /// Creates a generator seeded with `getrandom`.
    ///
    /// # Errors
    /// Fails if the kernel provides no randomness. A service that creates tokens must then not start.
    pub fn shared() -> std::io::Result<SharedRandom> {
        let mut seed = <StdRng as SeedableRng>::Seed::default();
        SysRng.try_fill_bytes(&mut seed).map_err(std::io::Error::other)?;
        Ok(Arc::new(Self(Mutex::new(StdRng::from_seed(seed)))))
    }
}

impl Random for SystemRandom {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().fill_bytes(bytes);
    }
}

/// A deterministic generator for tests and simulations. Never use it for tokens.
pub struct SeededRandom(Mutex<StdRng>);

impl SeededRandom {
    pub fn shared(seed: u64) -> SharedRandom {
        Arc::new(Self(Mutex::new(StdRng::seed_from_u64(seed))))
    }
}

impl Random for SeededRandom {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().fill_bytes(bytes);
    }
}
