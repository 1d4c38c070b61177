/* The cache and the gateway's client, without PostgreSQL. It forks a backend
 * for each socket that its arguments name.
 *
 * backends.py is at the other end. It plays the gateway, gives orders in the
 * form of answers, and lets one backend run at a time. A backend pauses before
 * it takes the cache's lock.
 */

#include <sys/wait.h>

#include "base/cache.c"
#include "base/cache_map.c"
#include "base/cache_pages.c"
#include "base/lines.c"
#include "base/timestamp_requests.c"
#include "base/connections.c"
#include "base/gateway.c"
#include "base/gateway_calls.c"
#include "base/gateway_reads.c"
#include "base/gateway_writes.c"
#include "base/moments.c"

#include "transaction/cached_reads.c"
#include "transaction/neighbours.c"

/* They need the headers of the files above. */
#include "stubs.c"

enum {
  VERB_PAUSED = 100,
  VERB_DONE,
  PAIRS_MAX = 256,
  HANG_SECONDS = 120
};

static Line orders;
static bool holds_lock;

/* The sanitizers don't see into shared memory. */
static void check_pages(void) {
  Bytes before = NO_BYTES;
  for (int position = 0; position < map->pages.count; position++) {
    MapPage *page = pages_at(&map->pages, position);
    Stem stem = stem_of(entry_key(page_entry(page, 0)), 0);
    Assert(compare_stems(&stem,
                         &map->pages.stems[map->pages.numbers[position]]) == 0);
    int bytes = 0;
    for (int slot = 0; slot < page->count; slot++) {
      MapEntry *entry = page_entry(page, slot);
      Assert(before.data ? bytes_compare(before, entry_key(entry)) < 0
                         : entry->key_length == 0);
      Assert(page->lowest_offset <= page->offsets[slot]);
      Assert(page->offsets[slot] + entry_bytes(entry) <= CACHE_PAGE_BYTES);
      before = entry_key(entry);
      bytes += entry_bytes(entry);
    }
    Assert(page->count > 0 && page->used_bytes == bytes &&
           head_bytes(page->count) <= page->lowest_offset);
  }
}

static void tell(int verb, Moment moment, Scanned result) {
  Size bytes = size_of_pairs(result.pairs, result.count) + sizeof(int32) +
               result.reached.length;
  line_add_head(&orders,
                (Request){.verb = verb, .moment = moment, .cell_bytes = bytes});
  line_add_pairs(&orders, result.pairs, result.count);
  line_add_cell(&orders, result.reached);
  line_flush(&orders);
}

bool LWLockAcquire(LWLock *which, LWLockMode mode) {
  Assert(!holds_lock);
  tell(VERB_PAUSED, 0, (Scanned){0});
  line_receive(&orders);
  return holds_lock = true;
}

void LWLockRelease(LWLock *which) {
  Assert(holds_lock);
  holds_lock = false;
}

bool LWLockHeldByMe(LWLock *which) { return holds_lock; }

/* An order has its verb as its status, and its count as its number. Two times
 * precede its pairs. */
static void obey(Answer order) {
  alarm(HANG_SECONDS);
  wall_time = pq_getmsgint64(&order.cells);
  statement_time = pq_getmsgint64(&order.cells);
  Pair pairs[PAIRS_MAX];
  int count = 0;
  for (; has_cells(&order); count++) {
    pairs[count].key = bytes_copy(NULL, take_cell(&order));
    pairs[count].value = bytes_copy(NULL, take_cell(&order));
  }
  static Moment moment;
  static Scanned result;
  moment = order.moment;
  result = (Scanned){.pairs = pairs};
  Verb verb = (Verb)order.status;
  if (setjmp(on_error))
    moment = 0;
  else if (verb == VERB_GET)
    result.count = cached_get_some(&moment, pairs, count);
  else if (verb == VERB_SCAN)
    result = cached_scan_spans(&moment, (Span *)pairs, count, order.flags,
                               order.number);
  else if (verb == VERB_FLUSH)
    gateway_flush(pairs, count);
  else {
    moment = gateway_commit(CONNECTION_MAIN, pairs, order.number,
                            pairs + order.number, count - order.number);
    gateway_unlock(CONNECTION_MAIN, InvalidSubTransactionId);
  }
  Assert(!holds_lock);
  check_pages();
  tell(VERB_DONE, moment, result);
}

static Line line_on(int socket) {
  Line line = {.socket = socket, .is_open = true, .is_main = true};
  initStringInfoExt(&line.outbox, 3 * CHUNK_BYTES);
  initStringInfo(&line.inbox);
  return line;
}

/* The last backend has the number of the first, as its successor would. */
int main(int count, char **arguments) {
  MaxBackends = count - 2;
  uses_cache = true;
  moments_init();
  last_commit = shared_memory(sizeof *last_commit);
  neighbours_init();
  on_startup();
  for (int i = 1; i < count; i++) {
    int socket = atoi(arguments[i]);
    if (fork() == 0) {
      for (int later = i + 1; later < count; later++)
        close(atoi(arguments[later]));
      MyProcNumber = (i - 1) % MaxBackends;
      orders = line_on(socket);
      gateway_lines[CONNECTION_MAIN] = line_on(socket);
      for (;;)
        obey(line_receive(&orders));
    }
    close(socket);
  }
  while (wait(NULL) > 0)
    continue;
}
