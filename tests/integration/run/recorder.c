// Writes the number of each signal that it gets into a file, until the file `end` exists.
//
// It has a child that does the same, and waits for it, as a pre-fork server does. The files are `parent` and `child`. Their first line is
// the process id.

#include <fcntl.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

int main(void) {
    sigset_t signals;
    sigfillset(&signals);
    sigdelset(&signals, SIGCHLD);
    sigprocmask(SIG_BLOCK, &signals, NULL);
    const char *name = fork() ? "parent" : "child";
    int log = open(name, O_WRONLY | O_CREAT | O_TRUNC, 0600);
    dprintf(log, "%d\n", getpid());
    for (;;) {
        // A test that fails only removes its folder.
        bool ends = access("end", F_OK) == 0 || access(name, F_OK) != 0;
        int received = sigtimedwait(&signals, NULL, &(struct timespec){.tv_nsec = 50000000});
        if (received > 0) {
            dprintf(log, "%d\n", received);
        } else if (ends) {
            wait(NULL);
            return 0;
        }
    }
}
