//! Random numbers by seed, those included that libraries ask the system for.
//!
//! The order in which tokio wakes tasks, and that of hash maps, depend on numbers from `getrandom`. This file defines that
//! function for the program that it is in, so that a simulation can repeat both.
#![allow(unsafe_code, reason = "it replaces a function of the C library")]

use std::cell::Cell;

thread_local! {
    static SEEDED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Derives all random numbers that this thread draws from now on from `seed`. Call it first on a new thread.
pub(super) fn seed(seed: u64) {
    // The address keeps the linker from dropping the function.
    std::hint::black_box(getrandom as *const () as usize);
    SEEDED.set(Some(seed));
    fastrand::seed(seed);
}

/// As the C library's, except on a thread that called [`seed`].
///
/// # Safety
///
/// `length` bytes at `buffer` can be written.
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(
    buffer: *mut libc::c_void,
    length: libc::size_t,
    flags: libc::c_uint,
) -> libc::ssize_t {
    let Some(state) = SEEDED.get() else {
        // SAFETY: the arguments are the caller's, and those of the system call are the same.
        let filled = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
        return libc::ssize_t::try_from(filled).unwrap_or(-1);
    };
    // SAFETY: the caller says that so many bytes can be written there.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    let mut random = fastrand::Rng::with_seed(state);
    random.fill(bytes);
    SEEDED.set(Some(random.u64(..)));
    length.cast_signed()
}

#[cfg(test)]
mod tests {
    use std::{collections::hash_map::RandomState, hash::BuildHasher as _, thread};

    use super::*;

    #[test]
    fn a_seed_decides_what_the_standard_library_draws() {
        let drawn = |number| {
            let drawing = thread::spawn(move || {
                seed(number);
                (RandomState::new().hash_one(1), fastrand::u64(..))
            });
            drawing.join().unwrap()
        };
        assert_eq!(drawn(1), drawn(1));
        assert_ne!(drawn(1), drawn(2));
    }
}
