// "subject waiters" has two processes for each way to wait for SIGUSR1: one with a single thread, and one with more.
// Linux gives a signal to the first thread if it can, and Python relies on that. The response comes when all wait, and
// has a line for each: its name, its ID, and how often the call has returned with and without the signal.
#include "subject.h"

#include <dirent.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/select.h>
#include <sys/socket.h>

static const char *const calls[] = {"pause", "select", "sigsuspend", "ppoll", "nanosleep", "read", "epoll_wait", "sigwaitinfo", "recv"};
enum { WAITERS = 2 * sizeof calls / sizeof *calls, MORE_THREADS = 3, LONG = 100000 };

static struct waiter {
	pid_t pid;
	atomic_int began, signaled, disturbed;
} *waiters;

static volatile sig_atomic_t noted;

static void note(int number) { noted = number; }

static void *idle(void *unused) {
	for (;;) {
		pause();
	}
	return unused;
}

static _Noreturn void wait_in(const char *call, int threads, struct waiter *w) {
#define IS(name) (strcmp(call, name) == 0)
	sigset_t none, wanted;
	sigemptyset(&none);
	sigemptyset(&wanted);
	sigaddset(&wanted, SIGUSR1);
	sigaction(SIGUSR1, &(struct sigaction){.sa_handler = note}, NULL);
	if (IS("sigsuspend") || IS("ppoll") || IS("sigwaitinfo")) {
		sigprocmask(SIG_BLOCK, &wanted, NULL);
	}
	int silent[2], events = epoll_create1(0);
	must(socketpair(AF_UNIX, SOCK_STREAM, 0, silent) == 0);
	must(setsockopt(silent[1], SOL_SOCKET, SO_RCVTIMEO, &(struct timeval){.tv_sec = LONG}, sizeof(struct timeval)) == 0);
	while (threads-- > 0) {
		start_thread(idle, NULL);
	}
	for (w->began = 1;; noted = 0) {
		char byte;
		int result = IS("pause")        ? pause()
		             : IS("select")     ? select(0, NULL, NULL, NULL, &(struct timeval){.tv_sec = LONG})
		             : IS("sigsuspend") ? sigsuspend(&none)
		             : IS("ppoll")      ? ppoll(NULL, 0, NULL, &none)
		             : IS("nanosleep")  ? nanosleep(&(struct timespec){.tv_sec = LONG}, NULL)
		             : IS("read")       ? read(silent[0], &byte, 1)
		             : IS("recv")       ? recv(silent[1], &byte, 1, 0)
		             : IS("epoll_wait") ? epoll_wait(events, &(struct epoll_event){0}, 1, -1)
		                                : sigwaitinfo(&wanted, NULL);
		must(result == SIGUSR1 || (result == -1 && errno == EINTR));
		++*(noted || result == SIGUSR1 ? &w->signaled : &w->disturbed);
	}
}

static int all_threads_wait(pid_t pid) {
	char text[300];
	snprintf(text, sizeof text, "/proc/%d/task", pid);
	DIR *threads = opendir(text);
	must(threads);
	char state = 'S';
	for (struct dirent *thread; state == 'S' && (thread = readdir(threads));) {
		if (thread->d_name[0] != '.') {
			snprintf(text, sizeof text, "/proc/%d/task/%s/stat", pid, thread->d_name);
			FILE *stat = fopen(text, "r");
			must(stat && fscanf(stat, "%*d %*s %c", &state) == 1 && state != 'Z');
			fclose(stat);
		}
	}
	closedir(threads);
	return state == 'S';
}

static void await_waiting(struct waiter *w) {
	while (!w->began || !all_threads_wait(w->pid)) {
		usleep(500);
	}
}

static void respond(const char *path, FILE *body) {
	(void)path;
	for (int i = 0; i < WAITERS; i++) {
		struct waiter *w = &waiters[i];
		await_waiting(w);
		fprintf(body, "%s%s %d %d %d\n", calls[i / 2], i % 2 ? "+threads" : "", w->pid, w->signaled, w->disturbed);
	}
}

void waiters_main(void) {
	waiters = mmap(NULL, WAITERS * sizeof *waiters, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	for (int i = 0; i < WAITERS; i++) {
		pid_t child = fork();
		if (child == 0) {
			wait_in(calls[i / 2], i % 2 * MORE_THREADS, &waiters[i]);
		}
		waiters[i].pid = child;
		await_waiting(&waiters[i]);
	}
	serve(listen_at(getenv("LISTEN")), respond);
}
