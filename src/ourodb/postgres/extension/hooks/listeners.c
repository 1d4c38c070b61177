/* Closes the server's TCP port as soon as the server begins to stop.
 *
 * A stopping postmaster still accepts connections, and refuses their logins with 57P03. A TCP balancer can't see that
 * refusal, and even prefers this server, whose sessions have just ended. But it does try another server when a
 * connection fails. So the postmaster closes the port at the signal to stop, before it ends any session.
 *
 * The Unix socket stays open, because the watchdog probes it.
 */

#include "postgres.h"

#include "listeners.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/socket.h>
#include <unistd.h>

#include "../base/imports.h"

#include "miscadmin.h"

/* As many as the postmaster opens. */
enum { LISTENERS_MAX = 64 };

static int listeners[LISTENERS_MAX];
static int listener_count;
static struct sigaction on_smart_shutdown;
static struct sigaction on_fast_shutdown;

static int note_listener(int socket, int backlog) {
    struct sockaddr_storage address;
    bool is_tcp = getsockname(socket, (struct sockaddr *)&address, &(socklen_t){sizeof address}) == 0 &&
                  address.ss_family != AF_UNIX;
    if (listen(socket, backlog) != 0) return -1;
    if (is_tcp && listener_count < LISTENERS_MAX) listeners[listener_count++] = socket;
    return 0;
}

/* The postmaster and each new child close these descriptors later. So each number must stay taken, or they would close
 * another file. This runs in a signal handler.
 */
static void close_listeners(void) {
    int placeholder = open("/dev/null", O_RDONLY);
    if (placeholder < 0) return;
    while (listener_count > 0) dup2(placeholder, listeners[--listener_count]);
    close(placeholder);
}

static void on_signal(int number) {
    int saved = errno;
    if (getpid() == PostmasterPid) close_listeners();
    errno = saved;
    (number == SIGTERM ? on_smart_shutdown : on_fast_shutdown).sa_handler(number);
}

static void precede_handler(int number, struct sigaction *former) {
    sigaction(number, NULL, former);
    if (former->sa_handler == SIG_DFL || former->sa_handler == SIG_IGN) return;
    struct sigaction action = *former;
    action.sa_handler = on_signal;
    sigaction(number, &action, NULL);
}

void listeners_init(void) {
    if (!IsPostmasterEnvironment) return;
    import_replace("listen", (pg_funcptr_t)note_listener);
    precede_handler(SIGTERM, &on_smart_shutdown);
    precede_handler(SIGINT, &on_fast_shutdown);
}
