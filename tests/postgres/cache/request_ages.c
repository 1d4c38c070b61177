/* Stale reads with a bound of one second, by clocks that the program moves.
 * Prints each schedule's name, and the timestamp requests of its last reads. */

#include "postgres.h"

#include <limits.h>
#include <sys/mman.h>
#include <sys/wait.h>
#include <time.h>

/* The program runs far ahead of the kernel's clock, so no wait times out. */
static time_t awake_s = INT_MAX / 2, suspended_s;

static int read_clock(clockid_t clock, struct timespec *now) {
  *now = (struct timespec){
      .tv_sec = awake_s + (clock == CLOCK_BOOTTIME ? suspended_s : 0)};
  return 0;
}

#define clock_gettime read_clock
#include "base/timestamp_requests.c"

#undef printf

enum { SESSIONS = 8, READS = 100, BOUND_NS = 1000 * 1000 * 1000 };

static pg_atomic_uint64 *request_count;
static time_t delay_s;

void *shared_memory(Size bytes) {
  return mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS,
              -1, 0);
}

static void ask(uint64 *moment) {
  pg_atomic_add_fetch_u64(request_count, 1);
  awake_s += delay_s;
  usleep(10 * 1000);
}

static void read_stale(void) {
  timestamp_requests_share_since(timestamp_requests_now_ns() - BOUND_NS, ask,
                                 NULL);
}

static void count_requests(const char *schedule) {
  pg_atomic_write_u64(request_count, 0);
  for (int i = 0; i < SESSIONS; i++) {
    if (fork() > 0)
      continue;
    for (int j = 0; j < READS; j++)
      read_stale();
    _exit(0);
  }
  for (int status; wait(&status) > 0;) {
    if (status != 0)
      exit(1);
  }
  printf("%s %d\n", schedule, (int)request_count->value);
}

int main(void) {
  request_count = shared_memory(sizeof *request_count);
  timestamp_requests_init();
  count_requests("first");
  count_requests("young");
  awake_s += 2;
  count_requests("old");
  suspended_s += 2;
  count_requests("suspended");
  delay_s = 2;
  timestamp_requests_share(ask, NULL);
  delay_s = 0;
  was_slow = false;
  count_requests("delayed");
  return 0;
}
