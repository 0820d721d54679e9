/* Shifts the wall clock of a program that preloads this library. The offset in seconds is the target of the link CLOCK_OFFSET_LINK.
 *
 * libfaketime does not suit PostgreSQL. It gives the true time to a signal handler that interrupts epoll_wait. PostgreSQL checks its
 * timeouts in such a handler, so while its clock is ahead no timeout is ever due, and no deadlock is found.
 */

#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const char *link_path;

/* A copy, because PostgreSQL writes the title of a process over its environment. */
__attribute__((constructor)) static void find_link(void) {
    const char *path = getenv("CLOCK_OFFSET_LINK");
    link_path = path ? strdup(path) : NULL;
}

/* Takes no lock and keeps errno, so that a signal handler can call it. */
static long offset(void) {
    char digits[24] = {0};
    int saved_errno = errno;
    long seconds = link_path && readlink(link_path, digits, sizeof digits - 1) > 0 ? atol(digits) : 0;
    errno = saved_errno;
    return seconds;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = syscall(SYS_clock_gettime, clock, now);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += offset();
    }
    return result;
}

int gettimeofday(struct timeval *now, void *zone) {
    int result = syscall(SYS_gettimeofday, now, zone);
    if (result == 0) {
        now->tv_sec += offset();
    }
    return result;
}

time_t time(time_t *copy) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (copy) {
        *copy = now.tv_sec;
    }
    return now.tv_sec;
}
