// The handler of the tests of hibernation. It is written in C, because a runtime would hide its system calls and pages.
//
//   cc -static -O2 -pthread -o subject testdata/hibernate/*.c
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <linux/seccomp.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <unistd.h>

// must ends the process with a line that begins with FAILED.
#define must(ok) ((ok) ? (void)0 : fail("%s:%d: %s: %m", __FILE__, __LINE__, #ok))
_Noreturn void fail(const char *format, ...) __attribute__((format(printf, 1, 2)));

// exec_forever replaces the process again and again, each time from its second thread.
void *exec_forever(void *unused);
void start_thread(void *(*run)(void *), void *argument);
// listen_at takes an IPv4 or IPv6 address, a colon and a port.
int listen_at(const char *address);
// serve answers the requests to a listener, one at a time, with what respond prints.
_Noreturn void serve(int listener, void (*respond)(const char *path, FILE *body));

_Noreturn void memory_main(void);
_Noreturn void waiters_main(void);
void counter_main(char **traits);
// forbid makes a system call fail or kill, as a SECCOMP_RET_ value says, in this process and those that it starts.
void forbid(int call, unsigned action);
