/* What driver.c needs of PostgreSQL, and of the rest of the extension. The
 * linker drops the functions that need more.
 */

#include <sys/mman.h>

#undef fprintf
#undef qsort

static TimestampTz wall_time;
static TimestampTz statement_time;
static jmp_buf on_error;
static pg_atomic_uint64 *last_commit;

MemoryContext CurrentMemoryContext, TopMemoryContext, TopTransactionContext;
int MaxBackends, MyProcNumber, MyProcPid, NBuffers = 1;
bool ExitOnAnyError, IsUnderPostmaster;
volatile uint32 InterruptHoldoffCount;
volatile sig_atomic_t InterruptPending, postmaster_possibly_dead;
uint32 *my_wait_event_info = &(uint32){0};
bool is_spilling;
int max_parallel_workers_per_gather;
CacheCounts cache_counts;
PGPROC *MyProc;

void *palloc(Size bytes) { return malloc(bytes); }
void *palloc_mul(Size bytes, Size count) { return malloc(bytes * count); }
void *MemoryContextAlloc(MemoryContext context, Size bytes) {
  return malloc(bytes);
}
void *repalloc(void *memory, Size bytes) { return realloc(memory, bytes); }
void pfree(void *memory) { free(memory); }

void *shared_memory(Size bytes) {
  return mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS,
              -1, 0);
}

void *huge_memory(Size bytes) { return shared_memory(bytes); }
void huge_memory_note_use(Size bytes) {}

LWLockPadded *GetNamedLWLockTranche(const char *name) {
  static LWLockPadded only;
  return &only;
}

void pg_qsort(void *items, Size count, Size bytes,
              int (*compare)(const void *, const void *)) {
  qsort(items, count, bytes, compare);
}

TimestampTz GetCurrentTimestamp(void) { return wall_time; }
TimestampTz GetCurrentStatementStartTimestamp(void) { return statement_time; }
bool IsInParallelMode(void) { return false; }
bool InNoForceRLSOperation(void) { return false; }
TimestampTz time_t_to_timestamptz(pg_time_t time) { return 0; }
const char *GetConfigOption(const char *name, bool may_lack,
                            bool is_restricted) {
  return getenv(name);
}

void ExceptionalCondition(const char *condition, const char *file, int line) {
  fprintf(stderr, "%s:%d: %s\n", file, line, condition);
  _exit(1);
}

bool errstart(int level, const char *domain) {
  if (level == ERROR && !ExitOnAnyError)
    longjmp(on_error, 1);
  _exit(1);
}

bool errstart_cold(int level, const char *domain) {
  return errstart(level, domain);
}
int errcode(int code) { return 0; }
int errmsg(const char *format, ...) { return 0; }
int errmsg_internal(const char *format, ...) { return 0; }
int errdetail(const char *format, ...) { return 0; }
int errhint(const char *format, ...) { return 0; }
void errfinish(const char *file, int line, const char *function) {}

void initStringInfoExt(StringInfo text, int bytes) {
  *text = (StringInfoData){.data = malloc(bytes), .maxlen = bytes};
}
void initStringInfo(StringInfo text) { initStringInfoExt(text, 1 << 20); }
void resetStringInfo(StringInfo text) { text->len = 0; }
void enlargeStringInfo(StringInfo text, int bytes) {
  Assert(text->len + bytes < text->maxlen);
}

void pq_sendbytes(StringInfo text, const void *data, int bytes) {
  memcpy(text->data + text->len, data, bytes);
  text->len += bytes;
}

const char *pq_getmsgbytes(StringInfo text, int bytes) {
  return text->data + (text->cursor += bytes) - bytes;
}

static uint64 take_number(StringInfo text, int bytes) {
  uint64 number = 0;
  while (bytes-- > 0)
    number = number << 8 | (uint8)text->data[text->cursor++];
  return number;
}

int pq_getmsgbyte(StringInfo text) { return take_number(text, 1); }
unsigned pq_getmsgint(StringInfo text, int bytes) {
  return take_number(text, bytes);
}
int64 pq_getmsgint64(StringInfo text) {
  return take_number(text, sizeof(int64));
}

void ProcessInterrupts(void) {}
bool PostmasterIsAliveInternal(void) { return true; }
void activity_wait(Wait wait) {}
void activity_end_wait(void) {}
uint32 activity_wait_event(void) { return 0; }
bool termination_is_due(void) { return false; }
void termination_tell_client(bool is_main) {}
void servers_note_head(uint64 entry) {}
void servers_await_head(void) {}
uint64 servers_head(void) { return 0; }
uint64 servers_adopted(void) { return 0; }
void servers_note_timestamp(OracleTime timestamp) {}
OracleTime servers_last_timestamp(void) { abort(); }
pgsocket sockets_connect(const char *path) { abort(); }
pgsocket sockets_connect_extra(const char *first_path) { abort(); }
void servers_note_commit(uint64 time) {
  pg_atomic_monotonic_advance_u64(last_commit, time);
}
uint64 servers_last_commit(void) { return pg_atomic_read_u64(last_commit); }
void oldest_moment_note(uint64 moment) {}
