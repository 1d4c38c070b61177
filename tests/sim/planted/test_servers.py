"""One mistake for each rule of many seats, which a schedule has to find, or the workload ``open``.

If this fails, that schedule or the workload no longer meets the situation that its rule is for.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

import msgspec
import pytest
from tests.replication.kv.locking import elect, expire
from tests.replication.kv.servers import test_catalog_log as catalog
from tests.replication.kv.servers import test_extra_gateways as extra
from tests.replication.kv.servers import test_global_locks as managed
from tests.replication.kv.servers import test_holders as holding
from tests.replication.kv.servers import test_invalidations as invalidation
from tests.replication.kv.servers import test_lock_broadcasts as broadcasts
from tests.replication.kv.servers import test_locked_heads as heads
from tests.replication.kv.servers import test_notifications as notifying
from tests.replication.kv.servers import test_quorum_checks as quorum
from tests.replication.kv.servers import test_read_sets as checks
from tests.replication.kv.servers import test_remains as remains
from tests.replication.kv.servers import test_seats as seats
from tests.replication.kv.servers import test_sequences as sequence
from tests.replication.kv.servers import test_timestamp_proxies as proxied
from tests.sim.planted.hunt import Mistake
from tests.sim.planted.open_cases import (
    BANK,
    FAMILIES,
    LISTS,
    LOADED,
    MONEY,
    SPACES,
    STALE,
    Case,
    always,
    around,
    fail_schedule,
    hunt_case,
    setting_first,
    under,
    with_short_delays,
)
from tests.sim.planted.test_timestamp_oracle import fixed, timestamp_taken_beside_the_intents

from ourodb.base import limits
from ourodb.cluster.gossip.features import RELEASE_5
from ourodb.cluster.metadata import ranges, seat_rules, snapshot
from ourodb.cluster.metadata.view import ClusterView
from ourodb.replication.kv.gateway.commit import Commit
from ourodb.replication.kv.gateway.gateway import SeatGateway
from ourodb.replication.kv.gateway.holders import Holders
from ourodb.replication.kv.gateway.leaders import Leaders
from ourodb.replication.kv.gateway.moments import Moments
from ourodb.replication.kv.gateway.oracle_client import OracleClient
from ourodb.replication.kv.gateway.quorum_checks import QuorumCheck
from ourodb.replication.kv.gateway.records import Records
from ourodb.replication.kv.gateway.seat import Candidate
from ourodb.replication.kv.gateway.servers import catalog_log, deadlocks
from ourodb.replication.kv.gateway.servers.abridged_requests import Abridger
from ourodb.replication.kv.gateway.servers.catalog_log import CatalogLog
from ourodb.replication.kv.gateway.servers.deadlocks import Deadlocks
from ourodb.replication.kv.gateway.servers.global_locks import GlobalLocks
from ourodb.replication.kv.gateway.servers.lock_broadcasts import LockBroadcasts, Origin
from ourodb.replication.kv.gateway.servers.lock_proxies import LockProxies, LockProxy
from ourodb.replication.kv.gateway.servers.notifications import Notifications
from ourodb.replication.kv.gateway.servers.other_seats import Other, OtherSeats
from ourodb.replication.kv.gateway.servers.servers import Servers
from ourodb.replication.kv.gateway.session_reads import ClientRead
from ourodb.replication.kv.gateway.transaction import PendingLock, Transaction
from ourodb.replication.kv.messages import invalidations, steps
from ourodb.replication.kv.messages.invalidations import InvalidationLog
from ourodb.replication.kv.messages.protocol import MOMENT
from ourodb.replication.kv.messages.read_messages import NEW_ERA, NEW_TIME, ReadReply
from ourodb.replication.kv.messages.server_messages import GONE, HOLDING
from ourodb.replication.kv.replica import counters, read_server
from ourodb.replication.kv.replica.counters import Counter, Counters
from ourodb.replication.kv.replica.entry_writer import EntryWriter
from ourodb.replication.kv.replica.leader_step import LatestCommit
from ourodb.replication.kv.replica.lock_server import LockServer
from ourodb.replication.kv.replica.read_server import SeatReadServer
from ourodb.replication.kv.replica.timestamp_oracle import TimestampOracle
from ourodb.replication.kv.replica.versions import Versions
from ourodb.replication.ranges.replica.lock_copy import LockCopy
from ourodb.replication.ranges.replica.row_locks import RowGrant, RowLocks
from ourodb.sim.workloads.open_transactions import workload
from ourodb.sim.workloads.open_transactions.backend import Backend
from ourodb.sim.workloads.open_transactions.cache import Cache
from ourodb.storage.write.checked_spans import Checks

pytestmark = pytest.mark.slow


def told_only_once(right: Any, self: InvalidationLog, since_us: int, reader: int) -> Any:
    told = vars(self).setdefault("told", {})
    found = right(self, max(since_us, told.get(reader, 0)), reader)
    if found and any(seat for _, seat, _ in self._kept):
        told[reader] = found[-1][0]
    return found


def sent_only_once(right: Any, self: Commit, *given: Any) -> None:
    self._handle.invalidation = b""
    right(self, *given)


def told_before_the_outcome(right: Any, self: Commit, timestamp: ReadReply) -> None:
    self._publish_values(timestamp.last_us)
    right(self, timestamp)


def filled_as_of_now(right: Any, self: Cache, cells: Any, at_us: int) -> None:
    right(self, cells, max(part.since_us for part in self._parts))


def forgotten_silently(right: Any, self: InvalidationLog, *given: Any) -> None:
    floor_us = self._floor_us
    right(self, *given)
    self._floor_us = floor_us


def given_at_the_last_time(
    right: Any, self: TimestampOracle, seat: int, request: Any, done: Any, at_us: int
) -> None:
    right(self, seat, request, done, at_us - 1 if request.flags & NEW_TIME else at_us)


def read_at_the_last_moment(right: Any, self: ClientRead) -> None:
    self._request.moment = self._request.moment or self._context.oracle.moments.moment_us
    right(self)


def answered_without_catching_up(right: Any, self: ClientRead) -> None:
    if self._request.verb == MOMENT:
        self._request.moment = min(self._request.moment, self._context.oracle.moments.moment_us)
    right(self)


def only_own_eras(right: Any, self: OracleClient, answer: ReadReply) -> None:
    if not self._asked_flags & NEW_ERA:
        answer.era = self._ranges.clock.era or answer.era
    right(self, answer)


def held_from_the_origins_timestamp_on(
    right: Any, self: TimestampOracle, seat: int, request: Any, *given: Any
) -> None:
    right(self, seat, request, *given)
    if request.flags & NEW_TIME and request.since_us and not request.invalidation:
        self.hold()


def passed_by_ceilings(right: Any, self: RowLocks, grant: RowGrant, *given: Any) -> Any:
    return right(self, grant, *given) if steps.seat_of(grant.transaction) else None


def in_any_era(right: Any, self: EntryWriter, oracle_host: Any) -> None:
    self._step.request.era = 0
    right(self, oracle_host)


def shared_by_all_seats(right: Any, self: LockServer, transaction: bytes) -> Any:
    lease = right(self, transaction)
    self._leases = dict.fromkeys(self._leases, lease)
    return lease


def acted_on_at_once(right: Any, self: Deadlocks, reports: Any) -> Any:
    for _, act in right(self, reports):
        act()
    return ()


def asked_at_all_seats(right: Any, self: LockBroadcasts, origin: Origin, wanted: Any, serving: Any) -> None:
    origin.asked = dict.fromkeys((other.seat for other in serving), wanted)
    right(self, origin, wanted, serving)


def believed_whenever_it_comes(right: Any, self: OtherSeats, seat: int, update: Any) -> None:
    right(self, seat, update)
    if seat in self.all and update.state is not None:
        self.all[seat].state = update.state


def counted_on(right: Any, self: Counters, step: Any) -> Any:
    found, kept = right(self, step), step.replica.begin_row_locks().counters.get(step.positions[0])
    return Counter.decode(kept) if found and kept else found


def every_term_is_the_next(patch: pytest.MonkeyPatch) -> None:
    right = LockCopy.end

    def end(self: LockCopy, term: int, now_ms: int, *, has_won: bool) -> Any:
        self._term = term - 1
        return right(self, term, now_ms, has_won=has_won)

    patch.setattr(LockCopy, "end", end)


def counters_left_behind(right: Any, self: RowLocks, start: bytes) -> Any:
    kept, locks = self.counters, right(self, start)
    self.counters = kept
    return locks


def with_any_ticket(right: Any, *given: Any) -> Any:
    counting = right(*given)
    return counting._replace(ticket=min(counting.ticket, 1))


def every_seat_stands(patch: pytest.MonkeyPatch) -> None:
    always(ClusterView, "seat_stands", True)(patch)
    always(ClusterView, "standing_seats", frozenset(range(100)))(patch)


def any_ticket_will_do(patch: pytest.MonkeyPatch) -> None:
    around(counters, "Counting", with_any_ticket)(patch)
    fixed(Counter, "ticket", lambda self: 1)(patch)


def entries_without_states(right: Any, self: CatalogLog, keys: Any, values: Any, states: Any) -> None:
    right(self, keys, values, {})


def past_all_intents(patch: pytest.MonkeyPatch) -> None:
    always(read_server, "_has_later_intents", False)(patch)
    always(read_server, "_meets_unlogged", False)(patch)


def timestamp_taken_after_the_check(right: Any, self: Commit, at_us: int, locks: Any) -> None:
    self._leaders.oracle.ask(NEW_TIME, lambda timestamp: right(self, timestamp.last_us, locks))


def serving_elsewhere(right: Any, self: OtherSeats) -> Any:
    return [other for other in right(self) if other.seat != self._ranges.seat]


def without_its_own_lock_proxy(patch: pytest.MonkeyPatch) -> None:
    around(OtherSeats, "serving", serving_elsewhere)(patch)
    around(
        LockBroadcasts,
        "requests_for",
        lambda right, self, other: right(self, other) * (other.seat != self._seat),
    )(patch)


def vouching_without_votes(right: Any, self: SeatReadServer, number: int, *given: Any) -> int:
    return self._store.replicas[number].term if number in self._store.replicas else 0


def with_the_latest(field: str) -> Mistake:
    def unchanged_us(right: Any, self: LatestCommit, lock: Any) -> int:
        return right(self, msgspec.structs.replace(lock, **{field: getattr(self, f"_{field}")}))

    return around(LatestCommit, "unchanged_us", unchanged_us)


NO_CHECK_OF_TERMS = around(QuorumCheck, "_decide", lambda right, self, done: done(True))
NO_FLOOR = around(InvalidationLog, "__init__", lambda right, self, floor_us: right(self, 0))
NO_INVALIDATIONS = always(InvalidationLog, "add")
ONLY_OWN_SINCE = around(
    OracleClient,
    "_make_request",
    lambda right, self, range_: msgspec.structs.replace(
        right(self, range_), since_us=self.moments.invalidations_since_us()
    ),
)
NO_HOLD = always(TimestampOracle, "hold")
OLD_HEAD = around(TimestampOracle, "release", lambda right, self, head: right(self, None))
NO_WAIT_FOR_ADOPTION = always(LockBroadcasts, "_all_have_adopted", True)
NO_TIME_OF_LOCKS = fixed(PendingLock, "newest_us", lambda self: 0)
NO_STATES = around(CatalogLog, "begin_entry", entries_without_states)
NO_WAIT_FOR_HEAD = around(CatalogLog, "when_followed", lambda right, self, head, then: then())

SCHEDULES: dict[str, tuple[Mistake, Callable[..., None]]] = {
    # Seats
    "seats outlast a choice": (
        around(seat_rules, "chosen", lambda right, view, command: replace(view, all_serve=command.all_serve)),
        seats.test_a_choice_in_an_old_log_ends_all_seats_unless_it_changes_nothing,
    ),
    "the same choice ends the seats": (
        around(seat_rules, "chosen", lambda right, view, command: right(seat_rules.ended(view), command)),
        seats.test_a_choice_in_an_old_log_ends_all_seats_unless_it_changes_nothing,
    ),
    "a snapshot lacks the seats": (
        around(snapshot, "encode_view", lambda right, view: right(replace(view, seats={}))),
        seats.test_a_snapshot_has_the_choice_and_the_seats,
    ),
    "a seat ends all others": (
        around(seat_rules, "left", lambda right, view, command: seat_rules.ended(view)),
        seats.test_a_server_that_ends_takes_a_new_seat_and_leaves_the_others,
    ),
    "a silent node keeps its seat": (
        always(Candidate, "_is_silent", False),
        partial(seats.test_the_others_end_the_seat_of_a_silent_node, "pause"),
    ),
    "seats outlast a forced range": (
        always(seat_rules, "_has_forced_since", False),
        seats.test_the_log_ends_and_refuses_seats,
    ),
    "a split parts the head from its entries": (
        lambda patch: patch.setattr(ranges, "ORACLE_KEYS_END", b""),
        seats.test_the_log_ends_and_refuses_seats,
    ),
    "all serve during an upgrade": (
        around(
            seat_rules,
            "chosen",
            lambda right, view, command: right(replace(view, feature_level=RELEASE_5), command),
        ),
        seats.test_in_an_old_log_all_serve_only_after_the_upgrade,
    ),
    "an ended seat stands": (
        every_seat_stands,
        seats.test_an_ended_seat_commits_nothing_and_loses_its_locks,
    ),
    "a seat needs no fence": (
        around(OtherSeats, "_fence", lambda right, self, other: self._forget(other) or iter(())),
        seats.test_the_locks_of_an_ended_seat_stand_until_its_fence,
    ),
    "the timestamp oracle checks a seat only as its timestamp request arrives": (
        around(TimestampOracle, "_issue", lambda right, self, seat, *given: right(self, 1 << 60, *given)),
        seats.test_a_timestamp_request_that_waits_at_the_oracle_gives_an_ended_seat_no_moment,
    ),
    # Timestamp proxies
    "the oracle drops forwarded invalidations": (
        always(TimestampOracle, "_take_forwarded", ()),
        proxied.test_each_server_hears_of_all_commits_but_its_own,
    ),
    "a proxy asks only for the invalidations that it lacks itself": (
        ONLY_OWN_SINCE,
        proxied.test_each_server_hears_of_all_commits_but_its_own,
    ),
    "the oracle checks only the proxy's seat": (
        around(TimestampOracle, "_take_forwarded", lambda right, *given: right(*given)[:0]),
        proxied.test_a_seat_that_ends_while_its_request_waits_gets_no_moment,
    ),
    "a proxy's late answer counts": (
        around(
            OracleClient, "_on_proxy_reply", lambda right, self, _, reply: right(self, self._at_proxy, reply)
        ),
        proxied.test_a_late_answer_of_the_proxy_ends_no_later_request,
    ),
    # Quorum checks
    **{
        f"a follower that {name} confirms an oracle": (
            mistake,
            partial(quorum.test_a_deposed_oracle_gives_no_moment, follower=follower),
        )
        for name, mistake, follower in (
            ("has a later term", NO_CHECK_OF_TERMS, quorum.answers_rightly),
            (
                "has lost its disk",
                around(SeatReadServer, "term_in", vouching_without_votes),
                quorum.has_lost_its_disk,
            ),
            (
                "is silent",
                around(QuorumCheck, "confirm", lambda right, self, term, done: done(True)),
                quorum.is_silent,
            ),
        )
    },
    # The heads of locks
    "any head covers a lock": (
        with_the_latest("next_entry"),
        partial(heads.test_a_lock_names_no_head_from_before_its_row, write=heads.write_after_ddl),
    ),
    "an earlier commit's head covers a lock": (
        around(LatestCommit, "unchanged_us", lambda right, self, lock: right(self, lock) and 1 << 62),
        partial(heads.test_a_lock_names_no_head_from_before_its_row, write=heads.write_with_ddl),
    ),
    "any era covers a lock": (
        with_the_latest("era"),
        heads.test_a_row_of_a_new_era_makes_its_locker_ask_the_oracle,
    ),
    # Invalidations
    "a seat hears its own invalidations": (
        around(InvalidationLog, "since", lambda right, self, since_us, reader: right(self, since_us, -1)),
        invalidation.test_only_the_other_seats_hear_what_a_commit_writes_and_drops,
    ),
    "an invalidation lacks the dropped spaces": (
        around(Transaction, "commit", lambda right, *given: right(*given[:4])),
        invalidation.test_only_the_other_seats_hear_what_a_commit_writes_and_drops,
    ),
    "values leave with the commit's time": (
        around(Commit, "_on_commit_timestamp", told_before_the_outcome),
        invalidation.test_a_commit_that_fails_after_its_timestamp_request_sends_no_values,
    ),
    "a new server takes earlier values": (
        setting_first(Moments, "note_timestamp", moment_us=2),
        invalidation.test_a_new_server_takes_no_values_that_were_outdated_silently,
    ),
    "the oracle counts its invalidations as told": (
        around(InvalidationLog, "since", told_only_once),
        invalidation.test_a_lost_answer_loses_no_invalidation,
    ),
    **{
        name: (
            mistake,
            partial(invalidation.test_a_commit_that_takes_a_new_time_repeats_its_invalidation, lose=lose),
        )
        for name, mistake, lose in (
            (
                "a repeated timestamp request lacks the invalidation",
                setting_first(OracleClient, "_send", _sent=b""),
                invalidation.lose_timestamp,
            ),
            (
                "a second try lacks the invalidation",
                around(Commit, "_on_commit_timestamp", sent_only_once),
                invalidation.lose_entry,
            ),
            (
                "a commit begins anew without it",
                around(Commit, "_abort", sent_only_once),
                invalidation.lose_locks,
            ),
        )
    },
    "a timestamp request leaves beside the intents": (
        around(Commit, "_prepare", timestamp_taken_beside_the_intents),
        invalidation.test_an_invalidation_follows_its_intents,
    ),
    "a commit gets the time of another seat's moment": (
        around(TimestampOracle, "_issue", given_at_the_last_time),
        invalidation.test_a_commit_is_later_than_another_seats_moment_though_time_stands,
    ),
    "a new oracle lacks no invalidation": (NO_FLOOR, invalidation.test_a_new_oracle_names_all_keys_once),
    **{
        f"the {who} forgets invalidations silently": (
            around(InvalidationLog, "add", forgotten_silently),
            partial(invalidation.test_all_keys_stand_for_the_invalidations_that_are_forgotten, forgetful=who),
        )
        for who in ("oracle", "gateway")
    },
    "a large invalidation lacks keys": (
        around(invalidations, "encode_piece", lambda right, keys, values: right(keys[:1], values[:1])),
        partial(invalidation.test_a_large_invalidation_names_spans, 1),
    ),
    "a timestamp request takes any number of invalidations": (
        around(invalidations, "joined", lambda right, each: b"".join(each)),
        partial(invalidation.test_a_timestamp_request_with_too_many_invalidations_names_all_keys, 1),
    ),
    "a lock lacks its values' time": (
        NO_TIME_OF_LOCKS,
        invalidation.test_a_server_catches_up_with_a_lock_and_asks_the_oracle_only_if_it_must,
    ),
    "a gateway doesn't request a timestamp to catch up": (
        around(ClientRead, "start", answered_without_catching_up),
        invalidation.test_a_server_catches_up_with_a_lock_and_asks_the_oracle_only_if_it_must,
    ),
    "moments stay at the ceiling": (
        always(TimestampOracle, "_lags", False),
        invalidation.test_the_moments_of_an_idle_cluster_stay_in_the_history,
    ),
    # Eras and holders
    "another seat's new leader begins no era": (
        always(Leaders, "_needs_era", False),
        partial(holding.test_no_child_commits_after_another_seat_has_deleted_its_parent, lose=elect),
    ),
    "a commit knows only its own seat's eras": (
        around(OracleClient, "_on_reply", only_own_eras),
        partial(holding.test_no_child_commits_after_another_seat_has_deleted_its_parent, lose=expire),
    ),
    "a read knows only its own seat's eras": (
        around(OracleClient, "_on_reply", only_own_eras),
        holding.test_a_deposed_leader_answers_no_read_after_another_seats_commit,
    ),
    "a leader reads in any seat's era": (
        around(SeatReadServer, "_may_answer", lambda right, self, replica, *given: replica.may_grant),
        holding.test_a_deposed_leader_answers_no_read_after_another_seats_commit,
    ),
    "a deposed leader forgets an entry in flight": (
        fixed(RowGrant, "is_writing", lambda self: False),
        holding.test_a_deposed_leader_hides_the_keys_of_an_entry_that_its_successor_commits,
    ),
    "a moment needs no timestamp request": (
        around(ClientRead, "start", read_at_the_last_moment),
        holding.test_the_next_holder_of_a_parent_finds_the_child_of_a_fast_seat,
    ),
    "a heartbeat counts for all seats": (
        around(LockServer, "_lease_of", shared_by_all_seats),
        holding.test_a_seats_heartbeat_ends_no_lock_of_another,
    ),
    "nobody asks the holder's gateway": (
        around(Transaction, "_on_remote_lock_wait", lambda right, self, pending: self._answer_busy(pending)),
        partial(holding.test_a_row_is_not_busy_once_its_holder_has_given_it_up, savepoint=0),
    ),
    "a holder holds what it has rolled back": (
        around(Leaders, "state_of", lambda right, self, id: HOLDING if id in self._listed else GONE),
        partial(holding.test_a_row_is_not_busy_once_its_holder_has_given_it_up, savepoint=1),
    ),
    "another seat's row is never busy": (
        always(Holders, "hear"),
        partial(holding.test_a_row_that_another_seat_holds_is_busy, keys=[holding.A]),
    ),
    "no commit yields to another seat's": (
        always(Holders, "state_of", GONE),
        holding.test_of_two_commits_that_wait_for_each_other_one_aborts,
    ),
    "heartbeats take no turns": (
        fixed(Leaders, "_turn", lambda self: 0),
        holding.test_heartbeats_in_turns_keep_old_locks_and_end_forgotten_ones,
    ),
    # SERIALIZABLE
    "a check sees no commit": (
        always(Versions, "has_changed", False),
        partial(checks.test_a_later_commit_fails_the_check, value=None),
    ),
    "a check passes intents": (past_all_intents, checks.test_an_intent_fails_the_check),
    "a commit is later than its check": (
        around(Commit, "_decide", timestamp_taken_after_the_check),
        checks.test_a_commit_precedes_what_has_changed_after_its_check,
    ),
    "a write leaves checked spans unchanged": (
        always(Checks, "note_written"),
        checks.test_a_write_behind_the_early_check_fails_the_commit,
    ),
    # The catalog's log
    "timestamp requests pass the head's entry": (
        NO_HOLD,
        catalog.test_timestamp_requests_wait_for_the_heads_entry_and_name_it,
    ),
    "timestamp requests name the old head": (
        OLD_HEAD,
        catalog.test_timestamp_requests_wait_for_the_heads_entry_and_name_it,
    ),
    "a new oracle lacks the head": (
        around(TimestampOracle, "__init__", lambda right, *given: right(*given[:-1], 0)),
        catalog.test_a_new_oracle_names_the_stored_head,
    ),
    "timestamp requests wait for the origin": (
        around(TimestampOracle, "_issue", held_from_the_origins_timestamp_on),
        catalog.test_a_paused_origin_holds_up_no_other_server,
    ),
    "the head gets the time of the origin's timestamp request": (
        around(
            EntryWriter,
            "_take_time",
            lambda right, self, host: self._write_commit(
                partial(self._on_head_written, host.present(self._step.replica))
            ),
        ),
        catalog.test_a_paused_origin_holds_up_no_other_server,
    ),
    "the head commits in any era": (
        around(EntryWriter, "_take_time", in_any_era),
        partial(catalog.test_the_oracle_refuses_the_era_of_locks_that_may_be_lost, is_lost=True),
    ),
    "an applier gets its own server's entries": (
        setting_first(CatalogLog, "begin_entry", is_serving=False),
        catalog.test_an_applier_gets_the_entries_of_other_seats_in_order,
    ),
    "an origin waits for no adoption": (
        NO_WAIT_FOR_ADOPTION,
        partial(catalog.test_an_origin_waits_until_the_other_servers_have_its_entry, end="adoption"),
    ),
    "an idle server hears of no entry": (
        always(CatalogLog, "learn_of"),
        partial(catalog.test_an_origin_waits_until_the_other_servers_have_its_entry, end="adoption"),
    ),
    "entries stay": (
        always(CatalogLog, "_trim"),
        catalog.test_old_entries_go_and_a_server_that_needs_one_ends,
    ),
    "an entry needs only its first piece": (
        around(catalog_log, "_is_whole", lambda right, pieces: bool(pieces)),
        catalog.test_an_applier_gets_no_part_of_an_entry,
    ),
    # Sequences
    "any ticket gives numbers back": (
        any_ticket_will_do,
        sequence.test_a_block_goes_back_only_if_nobody_has_counted_since,
    ),
    "a count needs no confirmation": (
        NO_CHECK_OF_TERMS,
        sequence.test_a_new_leader_goes_on_at_the_ceiling_and_the_old_one_gives_no_number,
    ),
    "a follower confirms a count in other bounds": (
        around(Counters, "_answer", lambda right, self, step, *given: step.succeed(*given)),
        quorum.test_a_count_that_meets_other_bounds_waits_for_a_majority,
    ),
    "a count passes its ceiling": (
        always(Counter, "covered", 1 << 60),
        sequence.test_a_new_leader_goes_on_at_the_ceiling_and_the_old_one_gives_no_number,
    ),
    **{
        name: (
            around(Counters, "_counter_for", counted_on),
            partial(sequence.test_a_write_of_the_key_voids_the_count, is_split_off=is_split_off),
        )
        for name, is_split_off in (("a count outlasts a write", False), ("a count outlasts a merge", True))
    },
    "a ceiling needs no lock": (
        around(RowLocks, "blocker", passed_by_ceilings),
        sequence.test_no_ceiling_passes_a_setval_that_has_its_time,
    ),
    "any later term takes the copied counts": (
        every_term_is_the_next,
        sequence.test_a_forced_recovery_takes_no_count_that_a_lost_leader_has_used,
    ),
    "a count stays with the range that was split": (
        around(RowLocks, "take_out", counters_left_behind),
        sequence.test_a_count_from_before_a_split_does_not_return_with_a_merge,
    ),
    # Lock broadcasts
    "a broadcast waits for no lock proxy": (
        always(LockBroadcasts, "_all_agree", True),
        broadcasts.test_a_broadcast_ends_once_all_servers_have_its_lock,
    ),
    "a broadcast leaves out its own server": (
        without_its_own_lock_proxy,
        broadcasts.test_a_broadcast_ends_once_all_servers_have_its_lock,
    ),
    "a broadcast passes an ended seat at once": (
        around(
            OtherSeats, "serving", lambda right, self: [each for each in right(self) if not each.has_ended]
        ),
        seats.test_a_broadcast_passes_an_ended_seat_only_after_its_fence,
    ),
    "every lock request counts as heard": (
        around(
            Abridger, "abridge", lambda right, self, request, heard: right(self, request, self._whole.number)
        ),
        broadcasts.test_a_server_that_misses_a_request_gets_the_right_locks,
    ),
    "locks outlast their origin": (
        always(LockBroadcasts, "leave"),
        broadcasts.test_a_broadcast_ends_once_all_servers_have_its_lock,
    ),
    "a broadcast asks all seats at once": (
        around(LockBroadcasts, "_spread", asked_at_all_seats),
        broadcasts.test_two_broadcasts_queue_at_the_lowest_seat,
    ),
    "a failed broadcast keeps its lock": (
        around(
            LockBroadcasts,
            "_fail",
            lambda right, self, origin, *given: (
                setattr(origin, "held", origin.wanted) or right(self, origin, *given)
            ),
        ),
        broadcasts.test_a_lock_proxys_error_undoes_only_the_new_lock,
    ),
    "no message is repeated": (
        around(
            OtherSeats, "_send", lambda right, self, repeats: right(self, repeats) or self._repeat.cancel()
        ),
        broadcasts.test_lost_and_doubled_messages_only_delay,
    ),
    "a late message counts": (
        around(OtherSeats, "hear", believed_whenever_it_comes),
        broadcasts.test_a_late_message_takes_no_lock_back,
    ),
    "an acknowledgement asks for another": (
        around(OtherSeats, "_send", lambda right, self, repeats: right(self, True)),
        broadcasts.test_messages_do_not_multiply_on_a_far_link,
    ),
    "a seat outlasts a lock proxy": (
        fixed(LockProxy, "is_idle", lambda self: self.result.number == self.request.number),
        partial(broadcasts.test_a_seat_ends_with_a_worker_that_others_count_on, reason=broadcasts.LOST),
    ),
    "a seat outlasts its launcher": (
        setting_first(Servers, "leave", _launcher=0),
        partial(
            broadcasts.test_a_seat_ends_with_a_worker_that_others_count_on, reason=broadcasts.LAUNCHER_LEFT
        ),
    ),
    "a broadcast waits for a fenced seat": (
        always(OtherSeats, "_fence", iter(())),
        partial(broadcasts.test_a_broadcast_waits_for_a_dead_server_until_its_seat_is_fenced, dead=0),
    ),
    "a server opens without the locks": (
        always(LockProxies, "hold_all", True),
        broadcasts.test_a_new_server_opens_with_the_locks_of_finished_broadcasts,
    ),
    "a server opens before all know it": (
        fixed(Other, "knows_us", lambda self: self.serving_version > 0),
        partial(broadcasts.test_a_new_server_opens_once_all_seats_know_it, end="answer"),
    ),
    "a server opens with an old catalog": (
        around(
            Servers,
            "_on_timestamp",
            lambda right, self, answer: right(self, msgspec.structs.replace(answer, head=0)),
        ),
        broadcasts.test_a_new_server_opens_with_the_entries_that_nobody_waited_for,
    ),
    # Deadlocks
    "no circle is found": (
        always(deadlocks, "circle_through", ()),
        partial(holding.test_the_latest_waiter_of_a_circle_fails, latest=4),
    ),
    "an old report makes a circle": (
        around(Deadlocks, "_circles", acted_on_at_once),
        holding.test_an_old_report_makes_no_circle,
    ),
    "no broadcast gives back": (
        fixed(Origin, "new_lock", lambda self: b""),
        broadcasts.test_a_broadcast_that_blocks_a_circle_gives_its_lock_back,
    ),
    "a broadcast gives back in vain": (
        around(
            deadlocks,
            "arcs_of",
            lambda right, reports: [arc._replace(is_soft=True) for arc in right(reports)],
        ),
        broadcasts.test_a_broadcast_that_blocks_nobody_fails_as_the_latest_waiter,
    ),
    "a lock proxy doesn't count as its origin": (
        always(LockProxies, "origins", {}),
        broadcasts.test_a_backend_behind_a_finished_broadcast_fails_as_the_latest_waiter,
    ),
    # The lock manager
    "a new manager grants before all have reclaimed": (
        always(GlobalLocks, "_all_have_reclaimed", True),
        managed.test_the_next_manager_grants_nothing_until_all_have_reclaimed,
    ),
    "a crashed backend's locks end at once": (
        around(GlobalLocks, "leave", lambda right, self, caller: self._release_abandoned(caller)),
        managed.test_the_lock_of_a_crashed_backend_stays_while_its_seat_may_end,
    ),
    # Notifications
    "a commit returns before its notifications are queued": (
        around(Notifications, "queued_of", lambda right, self, other: self.heard_of(other)),
        partial(notifying.test_a_commit_waits_while_another_server_has_yet_to_queue_it, event="queued"),
    ),
    "a shutdown notice overtakes a notification": (
        setting_first(Notifications, "finish", _announced={}),
        notifying.test_a_seat_that_stops_first_delivers_what_was_announced,
    ),
    "any seat's end counts as planned": (
        around(
            Notifications,
            "on_states_changed",
            lambda right, self: self._finished.update(self._heard) or right(self),
        ),
        partial(notifying.test_listeners_hear_of_a_loss_if_a_sender_dies, dying="seat"),
    ),
    # Spaces and records
    "records take no turns": (
        setting_first(Records, "_take_next_ranges", _next_key=b""),
        remains.test_records_that_go_in_turns_all_go,
    ),
    "a seat clears what another builds": (
        always(SeatGateway, "_fenced_seats", lambda seat: True),
        remains.test_a_space_under_construction_is_cleared_only_once_its_seat_is_fenced,
    ),
    "nobody inherits an ended seat's spaces": (
        always(SeatGateway, "_read_states", iter(())),
        partial(remains.test_the_lowest_seat_clears_a_space_that_another_has_dropped, hears_by="fence"),
    ),
    "a new server misses the states in its copy": (
        always(CatalogLog, "_follow"),
        partial(remains.test_the_lowest_seat_clears_a_space_that_another_has_dropped, hears_by="copy"),
    ),
    "an entry lacks the states": (
        NO_STATES,
        remains.test_an_old_moment_does_not_read_the_new_space_of_another_seat,
    ),
    "a sweep takes the records of all lower seats": (
        setting_first(Records, "_sweep", _standing=[]),
        remains.test_a_sweep_leaves_the_records_of_a_seat_that_stands,
    ),
    # Extra gateways
    "an extra gateway keeps its own era": (
        around(
            Moments,
            "adopt_timestamp",
            lambda right, self, at_us, era: right(self, at_us, self._clock.era),
        ),
        extra.test_an_extra_gateway_reads_past_a_deposed_leader,
    ),
    "a request doesn't wait for the named head": (
        NO_WAIT_FOR_HEAD,
        partial(extra.test_a_gateway_knows_the_spaces_up_to_the_named_head, maker=4, reader=extra.EXTRA),
    ),
    "an idle extra gateway doesn't request a timestamp": (
        always(CatalogLog, "_keep_up"),
        extra.test_an_idle_extra_gateway_follows_an_entry_before_that_is_deleted,
    ),
    "an extra seat outlives its server": (
        around(
            seat_rules,
            "_of_other_servers",
            lambda right, view, number: [seat for seat in view.seats.values() if seat.number != number],
        ),
        partial(extra.test_the_seats_of_a_server_end_together, ended=0),
    ),
}


@pytest.mark.parametrize("name", SCHEDULES)
def test_schedules_find_mistakes(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    mistake, schedule = SCHEDULES[name]
    fail_schedule(mistake, schedule, monkeypatch)


def confirmed_after_a_lock(right: Any, self: Backend, *given: Any) -> Any:
    until_ns = self._confirmed_until_ns
    answer = yield from right(self, *given)
    self._confirmed_until_ns = until_ns
    return answer


def with_setting(**fields: object) -> Mistake:
    """The circumstance that sets these fields of the setting."""

    def prepare(patch: pytest.MonkeyPatch) -> None:
        with_short_delays(patch)
        draw = workload.draw_setting
        patch.setattr(workload, "draw_setting", lambda chance: replace(draw(chance), **fields))

    return prepare


CACHED = with_setting(cache_parts_max=32)
CHANGING = with_setting(entries_one_in=1)
COUNTING = with_setting(counts=True)
HEAD = "a head is not of its moment"


def with_proxies(patch: pytest.MonkeyPatch) -> None:
    CACHED(patch)
    patch.setattr(limits, "TIMESTAMP_PROXY_SERVERS_MIN", 2)


CASES = {
    "a proxy asks only for the invalidations that it lacks itself": Case(
        ONLY_OWN_SINCE, STALE, LISTS, with_proxies, side_effects="before themselves"
    ),
    "the oracle keeps no invalidation": Case(
        NO_INVALIDATIONS, STALE, LISTS, CACHED, side_effects="before themselves"
    ),
    "a cache takes an invalidation without its time": Case(
        around(Cache, "forget", lambda right, self, cells, at_us: right(self, cells, 0)),
        STALE,
        BANK,
        CACHED,
        1,
        side_effects=MONEY,
    ),
    "values fill a later commit's hole": Case(
        around(Cache, "_take_values", filled_as_of_now),
        STALE,
        LISTS,
        CACHED,
        1,
        side_effects="before themselves",
    ),
    "a new oracle lacks no invalidation": Case(NO_FLOOR, STALE, under(LISTS, "depose"), CACHED, 2, first=4),
    "a lock lacks its values' time": Case(NO_TIME_OF_LOCKS, "behind its lock", BANK, CHANGING),
    "a nested query needs no timestamp request after a lock": Case(
        around(Backend, "_lock", confirmed_after_a_lock),
        "an orphan",
        FAMILIES,
        with_setting(nests_one_in=1),
        1,
    ),
    "timestamp requests pass the head's entry": Case(NO_HOLD, HEAD, BANK, CHANGING),
    "an origin waits for no adoption": Case(NO_WAIT_FOR_ADOPTION, "lack an entry", BANK, CHANGING),
    "an entry lacks the states": Case(NO_STATES, (LOADED, "isn't cleared"), SPACES),
    "any ticket gives numbers back": Case(any_ticket_will_do, "given twice", BANK, COUNTING),
    "a count passes its ceiling": Case(
        always(Counter, "covered", 1 << 60), "given twice", under(BANK, "depose"), COUNTING, 1
    ),
    "a request doesn't wait for the named head": Case(
        NO_WAIT_FOR_HEAD, LOADED, SPACES, with_setting(extras_one_in=1)
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_seeds_find_mistakes(name: str) -> None:
    hunt_case(CASES[name])
