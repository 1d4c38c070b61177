/* Backends take turns to ask for a timestamp, since the gateway's request costs more than a short query.
 *
 * One backend asks for all that have come before it left. No lock is held, and nobody waits for long: if that backend
 * is stopped or fails, the others ask by themselves. Their timeout follows the last turn's time, since an overloaded
 * gateway must not get more requests. A backend whose last request outlasted any timeout takes no turns.
 */

#include "timestamp_requests.h"

#include <linux/futex.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#include "bounds.h"
#include "shared_memory.h"

#include "datatype/timestamp.h"
#include "port/atomics.h"

/* A state is the number of a turn, which rises by TURN and wraps, plus its stage. */
enum { FREE, GATHERING, ASKING, TURN = 4 };

static struct {
    pg_atomic_uint64 left_ns; /* When the latest of the answered requests left, by timestamp_requests_now_ns. */
    pg_atomic_uint32 state;
    pg_atomic_uint32 answered; /* The turn after the last that has had its answer. */
    pg_atomic_uint32 served;   /* How many backends waited for that turn. */
    pg_atomic_uint32 took_us;  /* How long its request took. */
} *turns;
static bool was_slow;

void timestamp_requests_init(void) { turns = shared_memory(sizeof *turns); }

static uint32 turn_of(uint32 state) { return state - state % TURN; }

static bool is_later(uint32 turn, uint32 other) { return (int32)(turn - other) > 0; }

static int64 monotonic_us(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * USECS_PER_SEC + now.tv_nsec / 1000;
}

/* CLOCK_MONOTONIC stands still while the machine is suspended, and the wall clock may be set back. By either, an old
 * answer could count as young.
 */
int64 timestamp_requests_now_ns(void) {
    struct timespec now;
    clock_gettime(CLOCK_BOOTTIME, &now);
    return now.tv_sec * USECS_PER_SEC * 1000 + now.tv_nsec;
}

/* Unlike a condition variable, it wakes all waiters of a turn with one system call. */
static int futex(int operation, uint32 value, const struct timespec *until, uint32 turn) {
    return syscall(SYS_futex, &turns->state, operation, value, until, NULL, 1 << (turn / TURN % 2));
}

static bool move(uint32 from, uint32 to) { return pg_atomic_compare_exchange_u32(&turns->state, &from, to); }

static void end_turn(uint32 state) {
    uint32 turn = turn_of(state);
    if (!move(state, turn + TURN)) return;
    pg_atomic_write_u32(&turns->served,
                        futex(FUTEX_WAKE_BITSET, INT_MAX, NULL, turn) + futex(FUTEX_WAKE_BITSET, 1, NULL, turn + TURN));
}

/* An answer may be long on its way, and lacks what others commit meanwhile. So its age counts from the request. */
static int64 ask_alone(void (*ask)(uint64 *), uint64 *moment) {
    int64 began_us = monotonic_us(), left_ns = timestamp_requests_now_ns();
    ask(moment);
    pg_atomic_monotonic_advance_u64(&turns->left_ns, left_ns);
    int64 took_us = monotonic_us() - began_us;
    was_slow = took_us > TIMESTAMP_SLOW_US;
    return Min(took_us, TIMESTAMP_SLOW_US);
}

/* A large crowd rests for as long as its request takes. That halves the requests, and adds a third to a wait. */
static void gather(void) {
    uint32 served = pg_atomic_read_u32(&turns->served);
    if (served >= TIMESTAMP_CROWD_MAX) usleep(Min(pg_atomic_read_u32(&turns->took_us), TIMESTAMP_TIMEOUT_US / 4));
    else if (served >= TIMESTAMP_CROWD_MIN) usleep(TIMESTAMP_GATHERING_US);
}

static void ask_for_all(uint32 turn, void (*ask)(uint64 *), uint64 *moment) {
    gather();
    move(turn + GATHERING, turn + ASKING);
    pg_atomic_write_u32(&turns->took_us, ask_alone(ask, moment));
    if (pg_atomic_read_u32(&turns->state) == turn + ASKING)
        pg_atomic_write_membarrier_u32(&turns->answered, turn + TURN);
    end_turn(turn + ASKING);
}

/* Returns once the turn `needed` or a later one has had its answer, or this backend has asked. */
static void await_turn(uint32 needed, void (*ask)(uint64 *), uint64 *moment) {
    /* A latecomer waits for two requests and a rest. */
    int64 until_us = monotonic_us() + TIMESTAMP_TIMEOUT_US + 4 * pg_atomic_read_u32(&turns->took_us);
    struct timespec until = {until_us / USECS_PER_SEC, until_us % USECS_PER_SEC * 1000};
    while (!was_slow) {
        uint32 state = pg_atomic_read_membarrier_u32(&turns->state);
        if (is_later(pg_atomic_read_membarrier_u32(&turns->answered), needed)) return;
        if (state % TURN == FREE) {
            if (!move(state, state + GATHERING)) continue;
            ask_for_all(state, ask, moment);
            return;
        }
        if (is_later(turn_of(state), needed)) needed = turn_of(state);
        if (futex(FUTEX_WAIT_BITSET, state, &until, needed) < 0 && errno != EAGAIN && errno != EINTR) {
            end_turn(state);
            break;
        }
    }
    ask_alone(ask, moment);
}

void timestamp_requests_share(void (*ask)(uint64 *), uint64 *moment) {
    uint32 state = pg_atomic_read_membarrier_u32(&turns->state);
    await_turn(turn_of(state) + (state % TURN == ASKING ? TURN : 0), ask, moment);
}

static bool has_answer_since(int64 since_ns) {
    int64 left_ns = pg_atomic_read_u64(&turns->left_ns);
    pg_read_barrier();
    return left_ns != 0 && left_ns >= since_ns;
}

/* An answer grows too old for all busy sessions at once. If each waited for a request that leaves after it has come,
 * there would be several. So a backend first tries the request that is under way.
 */
void timestamp_requests_share_since(int64 since_ns, void (*ask)(uint64 *), uint64 *moment) {
    uint32 turn = turn_of(pg_atomic_read_u32(&turns->state));
    pg_read_barrier();
    if (has_answer_since(since_ns)) return;
    await_turn(turn, ask, moment);
    if (!has_answer_since(since_ns)) timestamp_requests_share(ask, moment);
}
