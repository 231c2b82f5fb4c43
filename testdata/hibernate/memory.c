// "subject memory" fills memory of every kind in several processes and threads. Each request makes all of them check it
// and change a part of it. The response has a line for each process: its ID, the bytes that it has checked, and how
// often it has got COUNTED_SIGNAL.
#include "subject.h"

#include <semaphore.h>
#include <spawn.h>
#include <sys/socket.h>

enum { WORKERS = 2, THREADS = 2, COUNTED_SIGNAL = 40, KIB = 1024, HUGE_PAGE = 2048 * KIB, BLOCK = 4 * KIB, WORDS = BLOCK / 8 };

// A region is memory whose content follows from the seed of each block. The seed 0 stands for zeros.
struct region {
	const char *name;
	volatile uint64_t *words;
	size_t blocks;
	uint64_t *seeds;
};

static _Thread_local uint64_t random_state;

static uint64_t next_random(void) {
	if (random_state == 0) {
		random_state = gettid();
	}
	random_state = random_state * 6364136223846793005u + 1442695040888963407u;
	return random_state >> 24;
}

static void fill(struct region *r, size_t block) {
	uint64_t seed = r->seeds[block] = next_random() | 1;
	for (size_t i = 0; i < WORDS; i++) {
		r->words[block * WORDS + i] = seed * (2 * i + 1);
	}
}

// new_region fills every nth block.
static struct region new_region(const char *name, void *at, size_t size, size_t nth) {
	struct region r = {name, at, size / BLOCK, calloc(size / BLOCK, 8)};
	for (size_t block = 0; block < r.blocks; block += nth) {
		fill(&r, block);
	}
	return r;
}

static size_t check(const struct region *r) {
	for (size_t i = 0; i < r->blocks * WORDS; i++) {
		uint64_t got = r->words[i], want = r->seeds[i / WORDS] * (2 * (i % WORDS) + 1);
		if (got != want) {
			fail("wrong memory in %s at %p: %lx, want %lx", r->name, (void *)&r->words[i], got, want);
		}
	}
	return r->blocks * BLOCK;
}

// check_and_change leaves the second half alone, which thus stays as it began: untouched, the file's, or shared by fork.
static size_t check_and_change(struct region *r) {
	size_t checked = check(r);
	fill(r, next_random() % (r->blocks / 2));
	return checked;
}

static void *map(size_t size, int protection, int flags, int file) {
	void *at = mmap(NULL, size, PROT_READ | PROT_WRITE | protection, flags | (file < 0 ? MAP_ANONYMOUS : 0), file, 0);
	must(at != MAP_FAILED);
	return at;
}

static struct region anonymous(const char *name, size_t size, size_t nth) {
	return new_region(name, map(size, 0, MAP_PRIVATE, -1), size, nth);
}

static struct region huge(const char *name) {
	char *at = map(2 * HUGE_PAGE, 0, MAP_PRIVATE, -1);
	at += -(uintptr_t)at % HUGE_PAGE;
	madvise(at, HUGE_PAGE, MADV_HUGEPAGE); // the kernel may not have them
	return new_region(name, at, HUGE_PAGE, 1);
}

static struct region private_file(size_t size) {
	char name[] = "mapped-XXXXXX";
	int file = mkstemp(name);
	must(file >= 0 && unlink(name) == 0);
	struct region r = anonymous("a private mapping of a file", size, 1);
	must(write(file, (void *)r.words, size) == (ssize_t)size && munmap((void *)r.words, size) == 0);
	r.words = map(size, 0, MAP_PRIVATE, file);
	close(file);
	// Zeros that the process has written must not become the file's content again.
	r.seeds[r.blocks - 1] = 0;
	memset((char *)r.words + size - BLOCK, 0, BLOCK);
	return r;
}

// check_code runs a function that it has written, and replaces it with one that returns another number.
static void check_code(void) {
	static char *code;
	static uint16_t result;
	if (!code) {
		code = map(BLOCK, PROT_EXEC, MAP_PRIVATE, -1);
	} else if (((int (*)(void))code)() != result) {
		fail("wrong memory in written code");
	}
	result = next_random();
#ifdef __x86_64__
	uint8_t function[] = {0xb8, result & 0xff, result >> 8, 0, 0, 0xc3}; // mov eax, result; ret
#else
	uint32_t function[] = {0x52800000 | (uint32_t)result << 5, 0xd65f03c0}; // mov w0, result; ret
#endif
	memcpy(code, function, sizeof function);
	__builtin___clear_cache(code, code + sizeof function);
}

// check_lookalike keeps a page that begins like the queues of an io_uring.
__attribute__((unused)) static void check_lookalike(void) {
	static uint32_t *page, filler;
	if (!page) {
		page = memcpy(map(BLOCK, 0, MAP_PRIVATE, -1), (uint32_t[]){0, 0, 0, 0, 3, 7, 4, 8}, 32);
	} else if (page[4] != 3 || page[7] != 8 || page[100] != filler) {
		fail("wrong memory in a page that looks like an io_uring");
	}
	page[100] = filler = next_random();
}

// The state of one process.
static struct region regions[9];
static sem_t begin[THREADS], done;
static atomic_size_t checked, signals;

static void count_signal(int number) { signals += number == COUNTED_SIGNAL; }

static void await(sem_t *s) { must(TEMP_FAILURE_RETRY(sem_wait(s)) == 0); }

static void *check_thread(void *begin) {
	uint64_t local[64 * KIB / 8];
	struct region stack = new_region("a stack", local, sizeof local, 1), heap = new_region("a thread's heap", malloc(96 * KIB), 96 * KIB, 1);
	for (;;) {
		await(begin);
		checked += check_and_change(&stack) + check_and_change(&heap);
		sem_post(&done);
	}
	return NULL;
}

// prepare_process adds to the two regions that all processes inherit.
static void prepare_process(void) {
	random_state = 0;
	regions[2] = new_region("the heap", malloc(64 * KIB), 64 * KIB, 1);
	regions[3] = anonymous("a mapping", 640 * KIB, 1);
	regions[4] = anonymous("a mapping with holes", 256 * KIB, 3);
	regions[5] = private_file(128 * KIB);
	regions[6] = new_region("shared memory", map(64 * KIB, 0, MAP_SHARED, -1), 64 * KIB, 1);
	regions[7] = huge("a huge page");
	regions[8] = anonymous("protected memory", 64 * KIB, 1);
	sem_init(&done, 0, 0);
	for (int i = 0; i < THREADS; i++) {
		sem_init(&begin[i], 0, 0);
		start_thread(check_thread, &begin[i]);
	}
}

static void check_process(char line[64]) {
	checked = 0;
	for (int i = 0; i < THREADS; i++) {
		sem_post(&begin[i]);
	}
	must(mprotect((void *)regions[8].words, 64 * KIB, PROT_READ | PROT_WRITE) == 0);
	for (size_t i = 0; i < sizeof regions / sizeof *regions; i++) {
		checked += check_and_change(&regions[i]);
	}
	must(mprotect((void *)regions[8].words, 64 * KIB, next_random() % 4) == 0); // any of PROT_READ and PROT_WRITE
	check_code();
#ifdef __x86_64__ // on arm64, a thread that never waits cannot be asked whether the page is one
	check_lookalike();
#endif
	for (int i = 0; i < THREADS; i++) {
		await(&done);
	}
	snprintf(line, 64, "%d %zu %zu\n", getpid(), (size_t)checked, (size_t)signals);
}

static void *short_thread(void *region) {
	check_and_change(region);
	return NULL;
}

static void await_success(pid_t child) {
	int status;
	must(child > 0 && TEMP_FAILURE_RETRY(waitpid(child, &status, 0)) == child);
	if (status != 0) {
		fail("a child has ended with the status %#x", status);
	}
}

// churn starts threads and processes all the time. posix_spawn lends its memory to the child, as vfork does.
static void *churn(void *unused) {
	struct region r = anonymous("the memory of short threads and processes", 32 * KIB, 1);
	for (;; usleep(200)) {
		pthread_t thread;
		must(pthread_create(&thread, NULL, short_thread, &r) == 0 && pthread_join(thread, NULL) == 0);
		pid_t child = fork();
		if (child == 0) {
			_exit(check_and_change(&r) == 0);
		}
		await_success(child);
		must(posix_spawn(&child, "/proc/self/exe", NULL, NULL, (char *[]){"subject", "exit", NULL}, environ) == 0);
		await_success(child);
	}
	return unused;
}

#ifdef __x86_64__
#define FLOAT "+x"
#else
#define FLOAT "+w"
#endif

// spin never waits, and has its state only in registers.
static void *spin(void *unused) {
	typedef double pair __attribute__((vector_size(16)));
	pair a = {1, 2}, b = {3, 4}, c = {5, 6}, d = {7, 8};
	for (int64_t n = 1;; n++) {
		a += 1, b += 2, c += 3, d += 4;
		__asm__ volatile("" : FLOAT(a), FLOAT(b), FLOAT(c), FLOAT(d), "+r"(n));
		pair sum = a + b + c + d;
		if (sum[0] != 16 + 10 * n || sum[1] != 20 + 10 * n) {
			fail("wrong floating-point registers");
		}
	}
	return unused;
}

static int workers[WORKERS];
static pid_t spinner;

static void respond(const char *path, FILE *body) {
	(void)path;
	char line[64] = "";
	for (int i = 0; i < WORKERS; i++) {
		must(TEMP_FAILURE_RETRY(write(workers[i], "", 1)) == 1);
	}
	check_process(line);
	fputs(line, body);
	for (int i = 0; i < WORKERS; i++) {
		must(TEMP_FAILURE_RETRY(read(workers[i], line, sizeof line)) == sizeof line);
		fputs(line, body);
	}
	must(waitpid(spinner, NULL, WNOHANG) == 0);
}

void memory_main(void) {
	must(sigaction(COUNTED_SIGNAL, &(struct sigaction){.sa_handler = count_signal, .sa_flags = SA_RESTART}, NULL) == 0);
	regions[0] = anonymous("memory that is shared by fork", 256 * KIB, 1);
	regions[1] = huge("a huge page that is shared by fork");
	if ((spinner = fork()) == 0) {
#ifndef __x86_64__ // only there can a process hibernate without a thread that waits
		start_thread(spin, NULL);
		pause();
#endif
		spin(NULL);
	}
	for (int i = 0; i < WORKERS; i++) {
		int ends[2];
		must(socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) == 0);
		if (fork() == 0) {
			close(ends[0]);
			prepare_process();
			if (i == 0) {
				start_thread(churn, NULL);
			}
			// No call may fail with EINTR: without a tracer, none would.
			for (char line[64] = "";;) {
				must(read(ends[1], line, 1) == 1);
				check_process(line);
				must(write(ends[1], line, sizeof line) == sizeof line);
			}
		}
		close(ends[1]);
		workers[i] = ends[0];
	}
	prepare_process();
	serve(listen_at(getenv("LISTEN")), respond);
}
