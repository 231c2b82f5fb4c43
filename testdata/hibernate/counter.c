// "subject counter TRAIT..." responds with its ID and the number of requests so far, which is only in its memory.
// At SIGTERM or SIGINT, it adds that number as a line to the file "saved", and exits. At SIGUSR1, it creates the
// directory "continued", for which it needs no memory. Without LISTEN, it only tries whether it can have the traits.
#include "subject.h"

#include <linux/userfaultfd.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/ptrace.h>
#include <sys/stat.h>
#include <sys/syscall.h>

enum { BALLAST = 2 << 20, PAGE = 64 << 10 };

static atomic_int requests;
static char *ballast;

static void check_ballast(void) { must(ballast[0] == 'b' && memcmp(ballast, ballast + 1, BALLAST - 1) == 0); }

static void respond(const char *path, FILE *body) {
	check_ballast();
	fprintf(body, "%d %d", getpid(), strcmp(path, "/") == 0 ? ++requests : requests);
}

static void save(int number) {
	(void)number;
	check_ballast();
	char line[] = {'0' + requests % 10, '\n'};
	_exit(write(open("saved", O_WRONLY | O_CREAT | O_APPEND, 0666), line, sizeof line) != sizeof line);
}

static void note_continuation(int number) {
	(void)number;
	mkdir("continued", 0777);
}

static void *serve_thread(void *listener) { serve((intptr_t)listener, respond); }

static pid_t start_worker(void) {
	pid_t child = fork();
	if (child == 0) {
		signal(SIGTERM, SIG_DFL);
		prctl(PR_SET_PDEATHSIG, SIGKILL);
		while (getenv("LISTEN")) {
			pause();
		}
		_exit(0);
	}
	return child;
}

static void hide_ring(char *memory, uint64_t entries) {
	enum { CQSIZE = 1 << 3, NO_MMAP = 1 << 14, REGISTERED_FD_ONLY = 1 << 15 };
	uint64_t parameters[15] = {entries << 32, CQSIZE | NO_MMAP | REGISTERED_FD_ONLY, [9] = (uintptr_t)memory, [14] = (uintptr_t)memory + PAGE / 2};
	must(syscall(SYS_io_uring_setup, entries, parameters) >= 0);
}

static void *keep_ring(void *memory) {
	if (memory) {
		hide_ring(memory, 8);
	}
	for (;;) {
		pause();
	}
}

static void add_trait(char *text) {
	const char *name = strsep(&text, "="), *value = text;
	char *page = mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
#define IS(trait) (strcmp(name, trait) == 0)
	if (IS("worker")) {
		start_worker();
	} else if (IS("zombie")) {
		if (fork() == 0) {
			_exit(0);
		}
	} else if (IS("exec")) {
		if (fork() == 0) {
			exec_forever(NULL);
		}
	} else if (IS("daemon")) {
		must(daemon(1, 1) == 0);
	} else if (IS("port")) {
		start_thread(serve_thread, (void *)(intptr_t)listen_at(value));
	} else if (IS("mlock")) {
		must(mlock(page, 1) == 0);
	} else if (IS("device")) {
		must(open(value, O_PATH) >= 0); // which does nothing to the device
	} else if (IS("io_uring")) {
		must(syscall(SYS_io_uring_setup, 1, page) >= 0);
	} else if (IS("mapped-io_uring")) {
		int ring = syscall(SYS_io_uring_setup, 1, page);
		must(mmap(NULL, 1, PROT_READ | PROT_WRITE, MAP_SHARED, ring, 0) != MAP_FAILED && close(ring) == 0);
	} else if (IS("hidden-io_uring")) { // in the process's own pages, and without a descriptor
		hide_ring(page, 8);
	} else if (IS("smallest-io_uring")) {
		hide_ring(page, 1);
	} else if (IS("shared-io_uring")) { // as liburing allocates it
		hide_ring(mmap(NULL, PAGE, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0), 8);
	} else if (IS("huge-io_uring")) {
		char *huge = aligned_alloc(2 << 20, 2 << 20);
		madvise(huge, 2 << 20, MADV_HUGEPAGE);
		hide_ring(memset(huge, 0, 2 << 20), 8);
	} else if (IS("thread-io_uring")) {
		start_thread(keep_ring, page);
		while (!atomic_load((atomic_int *)(page + PAGE / 2) + 7)) {
		}
		start_thread(keep_ring, NULL);
	} else if (IS("lookalike")) {
		memcpy(page, (uint32_t[]){0, 0, 0, 0, 0, 0, 1, 1}, 32);
	} else if (IS("aio")) {
		must(syscall(SYS_io_setup, 1, page) == 0);
	} else if (IS("userfaultfd")) {
		int faults = syscall(SYS_userfaultfd, UFFD_USER_MODE_ONLY);
		must(ioctl(faults, UFFDIO_API, &(struct uffdio_api){.api = UFFD_API}) == 0);
		must(ioctl(faults, UFFDIO_REGISTER, &(struct uffdio_register){.range = {(uintptr_t)page, PAGE}, .mode = UFFDIO_REGISTER_MODE_MISSING}) == 0);
	} else if (IS("tracer")) {
		must(ptrace(PTRACE_SEIZE, start_worker(), 0, 0) == 0 || !getenv("LISTEN"));
	} else if (IS("undumpable")) {
		must(prctl(PR_SET_DUMPABLE, 0) == 0);
	} else if (IS("seccomp")) {
		forbid(SYS_madvise, SECCOMP_RET_KILL_PROCESS);
	} else if (IS("user")) {
		must(setuid(atoi(value)) == 0);
	} else {
		fail("unknown trait %s", name);
	}
}

void counter_main(char **traits) {
	ballast = memset(malloc(BALLAST), 'b', BALLAST);
	signal(SIGTERM, save);
	signal(SIGINT, save);
	signal(SIGUSR1, note_continuation);
	for (; *traits; traits++) {
		add_trait(strdup(*traits));
	}
	memset(ballast, 'b', BALLAST); // it is no longer shared with a child
	if (getenv("LISTEN")) {
		serve(listen_at(getenv("LISTEN")), respond);
	}
}
