/* Writes COPY's text format. Integers and texts go straight into their line, where PostgreSQL would allocate a string for
 * each, and copy it twice.
 *
 * Source: PostgreSQL's manual, "COPY" (Text Format) and "COPY Operations" of the protocol.
 */

#include "dump_copy.h"

#include "../base/relations.h"

#include "access/table.h"
#include "access/tableam.h"
#include "commands/copy.h"
#include "commands/progress.h"
#include "executor/executor.h"
#include "libpq/libpq.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "tcop/tcopprot.h"
#include "utils/acl.h"
#include "utils/backend_progress.h"
#include "utils/builtins.h"
#include "utils/fmgroids.h"
#include "utils/lsyscache.h"
#include "utils/rls.h"
#include "utils/snapmgr.h"

typedef struct {
    int place;
    FmgrInfo output;
} CopiedColumn;

/* What follows the backslash. No encoding of a database has these bytes inside another character. */
static const char ESCAPES[256] = {['\b'] = 'b', ['\t'] = 't', ['\n'] = 'n', ['\v'] = 'v',
                                  ['\f'] = 'f', ['\r'] = 'r', ['\\'] = '\\'};

static inline char *room_in(StringInfo line, int bytes) {
    if (unlikely(bytes >= line->maxlen - line->len)) enlargeStringInfo(line, bytes);
    return line->data + line->len;
}

static inline void add_integer(StringInfo line, int64 value) {
    int length = pg_lltoa(value, room_in(line, MAXINT8LEN));
    line->len += length;
}

static void add_escaped(StringInfo line, const char *text, int length) {
    char *to = room_in(line, length);
    for (int at = 0; at < length; at++) {
        char escape = ESCAPES[(uint8)text[at]];
        if (unlikely(escape)) {
            *to++ = '\\';
            line->len = to - line->data;
            to = room_in(line, length - at);
        }
        *to++ = escape ? escape : text[at];
    }
    line->len = to - line->data;
}

static inline void add_value(StringInfo line, FmgrInfo *output, Datum value) {
    Oid function = output->fn_oid;
    if (function == F_INT8OUT || function == F_INT4OUT) {
        add_integer(line, function == F_INT8OUT ? DatumGetInt64(value) : DatumGetInt32(value));
    } else if (function == F_TEXTOUT || function == F_VARCHAROUT) {
        text *whole = DatumGetTextPP(value);
        add_escaped(line, VARDATA_ANY(whole), VARSIZE_ANY_EXHDR(whole));
    } else {
        char *printed = OutputFunctionCall(output, value);
        add_escaped(line, printed, strlen(printed));
    }
}

static void write_line(StringInfo line, TupleTableSlot *slot, CopiedColumn *columns, int count) {
    slot_getallattrs(slot);
    line->len = 0;
    for (CopiedColumn *column = columns; column < columns + count; column++) {
        if (column > columns) appendStringInfoCharMacro(line, '\t');
        if (slot->tts_isnull[column->place]) appendStringInfoString(line, "\\N");
        else add_value(line, &column->output, slot->tts_values[column->place]);
    }
    appendStringInfoCharMacro(line, '\n');
}

static CopiedColumn *columns_of(Relation table, List *numbers) {
    CopiedColumn *columns = palloc_array(CopiedColumn, list_length(numbers)), *column = columns;
    foreach_int(number, numbers) {
        Oid function;
        column->place = number - 1;
        getTypeOutputInfo(TupleDescAttr(RelationGetDescr(table), column->place)->atttypid, &function, &(bool){false});
        fmgr_info(function, &column++->output);
    }
    return columns;
}

static void announce(int column_count) {
    enum { TEXT_FORMAT };
    StringInfoData message;
    pq_beginmessage(&message, PqMsg_CopyOutResponse);
    pq_sendint8(&message, TEXT_FORMAT);
    pq_sendint16(&message, column_count);
    while (column_count-- > 0) pq_sendint16(&message, TEXT_FORMAT);
    pq_endmessage(&message);
}

static uint64 send_rows(Relation table, List *numbers) {
    static const int counters[] = {PROGRESS_COPY_TUPLES_PROCESSED, PROGRESS_COPY_BYTES_PROCESSED};
    CopiedColumn *columns = columns_of(table, numbers);
    StringInfo line = makeStringInfo();
    MemoryContext memory = AllocSetContextCreate(CurrentMemoryContext, "OuroDB line", ALLOCSET_DEFAULT_SIZES);
    TupleTableSlot *slot = table_slot_create(table, NULL);
    TableScanDesc scan = table_beginscan(table, GetActiveSnapshot(), 0, NULL);
    int64 rows = 0, bytes = 0;
    announce(list_length(numbers));
    while (table_scan_getnextslot(scan, ForwardScanDirection, slot)) {
        CHECK_FOR_INTERRUPTS();
        MemoryContext caller = MemoryContextSwitchTo(memory);
        write_line(line, slot, columns, list_length(numbers));
        MemoryContextSwitchTo(caller);
        MemoryContextReset(memory);
        pq_putmessage(PqMsg_CopyData, line->data, line->len);
        pgstat_progress_update_multi_param(lengthof(counters), counters, (int64[]){++rows, bytes += line->len});
    }
    pq_putemptymessage(PqMsg_CopyDone);
    ExecDropSingleTupleTableSlot(slot);
    table_endscan(scan);
    MemoryContextDelete(memory);
    return rows;
}

static bool is_dump(const CopyStmt *copy) {
    return !copy->is_from && copy->relation && !copy->filename && !copy->options && whereToSendOutput == DestRemote &&
           pg_get_client_encoding() == GetDatabaseEncoding();
}

static bool may_read_all(Oid table) {
    return !ExecutorCheckPerms_hook && pg_class_aclcheck(table, GetUserId(), ACL_SELECT) == ACLCHECK_OK &&
           check_enable_rls(table, InvalidOid, true) != RLS_ENABLED;
}

bool dump_copy_run(Node *statement, QueryCompletion *completion) {
    if (!IsA(statement, CopyStmt) || !is_dump((CopyStmt *)statement)) return false;
    const CopyStmt *copy = (CopyStmt *)statement;
    Relation table = table_openrv(copy->relation, AccessShareLock);
    bool is_ours = table_is_stored(table) && may_read_all(RelationGetRelid(table));
    if (is_ours) {
        /* It checks the table's kind and the columns, and begins the report of progress. */
        CopyToState state = BeginCopyTo(NULL, table, NULL, InvalidOid, NULL, false, NULL, copy->attlist, NIL);
        uint64 count = send_rows(table, CopyGetAttnums(RelationGetDescr(table), table, copy->attlist));
        EndCopyTo(state);
        if (completion) SetQueryCompletion(completion, CMDTAG_COPY, count);
    }
    table_close(table, NoLock);
    return is_ours;
}
