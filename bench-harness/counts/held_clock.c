// Preloaded into a counted broker. While the file $HELD_CLOCK has a number other than 0, that is the monotonic time of its
// shards in nanoseconds. Under valgrind a request takes so long that timers would otherwise be a large part of its count.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <linux/io_uring.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { NS_PER_S = 1000000000 };
enum role { UNKNOWN, SHARD, OTHER };

static const _Atomic int64_t not_held;
static const _Atomic int64_t *held_ns = &not_held;
static long (*real_syscall)(long, ...);
static _Thread_local enum role role __attribute__((tls_model("initial-exec")));

__attribute__((constructor)) static void prepare(void) {
    real_syscall = dlsym(RTLD_NEXT, "syscall");
    const char *path = getenv("HELD_CLOCK");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *mapped = mmap(NULL, sizeof *held_ns, PROT_READ, MAP_SHARED, file, 0);
    if (mapped == MAP_FAILED) {
        abort();
    }
    close(file);
    held_ns = mapped;
}

// Threads have their names by the time that the clock is first held.
static enum role role_of_this_thread(void) {
    char name[16] = {0};
    prctl(PR_GET_NAME, name);
    return strncmp(name, "shard-", strlen("shard-")) == 0 ? SHARD : OTHER;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int64_t ns = clock == CLOCK_MONOTONIC ? *held_ns : 0;
    if (ns != 0 && role == UNKNOWN) {
        role = role_of_this_thread();
    }
    if (ns == 0 || role != SHARD) {
        return (int)real_syscall(SYS_clock_gettime, clock, time);
    }
    time->tv_sec = ns / NS_PER_S;
    time->tv_nsec = ns % NS_PER_S;
    return 0;
}

// A wait for a timer that is a moment ahead of the held time would end at once, again and again. So it ends only with an event.
long syscall(long number, ...) {
    va_list list;
    va_start(list, number);
    long words[6];
    for (int index = 0; index < 6; index++) {
        words[index] = va_arg(list, long);
    }
    va_end(list);
    if (number == SYS_io_uring_enter && *held_ns != 0 && words[3] & IORING_ENTER_EXT_ARG) {
        return real_syscall(number, words[0], words[1], words[2], words[3] & ~(long)IORING_ENTER_EXT_ARG, NULL, 0);
    }
    return real_syscall(number, words[0], words[1], words[2], words[3], words[4], words[5]);
}
