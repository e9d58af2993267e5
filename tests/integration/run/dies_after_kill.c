// For LD_PRELOAD. The file `last-kill` has two process ids. The first process gets SIGKILL as soon as it has killed the second.

#include <signal.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <unistd.h>

int kill(pid_t pid, int signal) {
    int sender = 0, target = 0, is_last = 0;
    FILE *file = signal == SIGKILL ? fopen("last-kill", "r") : NULL;
    if (file) {
        is_last = fscanf(file, "%d %d", &sender, &target) == 2 && sender == getpid() && target == pid;
        fclose(file);
    }
    int result = syscall(SYS_kill, pid, signal);
    if (is_last) raise(SIGKILL);
    return result;
}
