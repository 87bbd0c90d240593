//! The calls that only Linux has.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd};

pub fn enter_network(namespace: &File) -> io::Result<()> {
    Ok(rustix::thread::move_into_link_name_space(namespace.as_fd(), None)?)
}

/// Creates the device `tun0` in the network of this thread. Each read or write moves one IP packet.
pub fn create_tun() -> io::Result<File> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: Zeros are valid for all fields. The kernel replaces the empty name.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as _;
    // SAFETY: This call takes an `ifreq`.
    checked(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    Ok(device)
}

/// Holds each later `fsync` and `fdatasync` of this thread and its children until `release_sync`. A preloaded library
/// would miss those of etcd, because Go calls the kernel directly. See seccomp_unotify(2).
pub fn hold_syncs() -> io::Result<OwnedFd> {
    let step = |code: u32, k, skipped_if_equal| libc::sock_filter { code: code as u16, jt: skipped_if_equal, jf: 0, k };
    let mut steps = [
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, std::mem::offset_of!(libc::seccomp_data, nr) as u32, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fsync as u32, 2),
        step(libc::BPF_JMP | libc::BPF_JEQ, libc::SYS_fdatasync as u32, 1),
        step(libc::BPF_RET, libc::SECCOMP_RET_ALLOW, 0),
        step(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF, 0),
    ];
    let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // As on a real disk, an ordinary signal does not interrupt the wait.
    let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER | libc::SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV;
    // SAFETY: The kernel copies the filter during the call, and returns a new descriptor.
    unsafe {
        let listener = libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const filter);
        Ok(OwnedFd::from_raw_fd(checked(listener as i32)?))
    }
}

/// Waits for a held sync, and returns its id. Returns `None` when all processes under the filter have ended.
pub fn next_sync(listener: &OwnedFd) -> Option<u64> {
    loop {
        match receive(listener) {
            // A signal has interrupted this thread, or the one that syncs.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINTR | libc::ENOENT)) => {}
            result => return result.expect("the listener is valid"),
        }
    }
}

/// Lets the kernel perform the sync.
pub fn release_sync(listener: &OwnedFd, id: u64) {
    let flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32;
    let mut response = libc::seccomp_notif_resp { id, val: 0, error: 0, flags };
    // SAFETY: This call takes a `seccomp_notif_resp`. It fails only if the process was killed.
    unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &raw mut response) };
}

fn receive(listener: &OwnedFd) -> io::Result<Option<u64>> {
    let mut state = libc::pollfd { fd: listener.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: The pointer is to one `pollfd`.
    checked(unsafe { libc::poll(&raw mut state, 1, -1) })?;
    if state.revents & libc::POLLHUP != 0 {
        return Ok(None);
    }
    // SAFETY: All fields are integers.
    let mut call: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    // SAFETY: This call takes a zeroed `seccomp_notif`.
    checked(unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &raw mut call) })?;
    Ok(Some(call.id))
}

fn checked(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}
