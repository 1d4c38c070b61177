/* Applies the cluster's rules for logins, and refuses them once another server has taken over.
 *
 * The texts of pg_hba.conf and pg_ident.conf are settings, so ALTER SYSTEM tries and stores them like any other.
 *
 * The postmaster reads its settings before these files, at its start and at each reload. So it writes a file whenever
 * it assigns the setting, and PostgreSQL's own code then loads and applies the rules.
 */

#include "logins.h"

#include "../base/activity.h"
#include "../base/gateway.h"
#include "../base/servers.h"
#include "../catalog/settings_file.h"
#include "../feed/walsender.h"
#include "listeners.h"

#include "common/string.h"
#include "libpq/auth.h"
#include "libpq/crypt.h"
#include "libpq/hba.h"
#include "miscadmin.h"
#include "replication/walsender.h"
#include "storage/fd.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

#define RULES_FILE "pg_hba.conf"
#define MAPS_FILE "pg_ident.conf"
#define NO_TRUST "the methods trust and ident are refused, since the node has --postgres-password"

/* What a trial (trial.py) asks of the rules. Stored ones must load; each of new ones must also be able to work. */
enum { CHECK_NOTHING, CHECK_STORED, CHECK_NEW };
static const struct config_enum_entry CHECKS[] = {
    {"off", CHECK_NOTHING, false}, {"stored", CHECK_STORED, false}, {"new", CHECK_NEW, false}, {NULL, 0, false}};

static char *rules;
static char *maps;
static char *authorities;
static bool demands_password;
static bool demands_tls;
static bool demands_certificate;
static int check;
static ClientAuthentication_hook_type next_authentication;

/* A reload must not end the postmaster, so there a failure leaves the former rules. */
static void write_file(const char *path, const char *text) {
    const char *unfinished = "logins.tmp";
    FILE *file = AllocateFile(unfinished, "w");
    bool is_written = file && fprintf(file, "%s\n", text) > 0;
    if (file && FreeFile(file) == 0 && is_written && rename(unfinished, path) == 0) return;
    ereport(process_shared_preload_libraries_in_progress ? FATAL : WARNING, errcode_for_file_access(),
            errmsg("could not write file \"%s\": %m", path));
}

static bool trusts_all(const char *text) {
    char *lines = pstrdup(text), *rest;
    for (char *line = strtok_r(lines, "\n", &rest); line; line = strtok_r(NULL, "\n", &rest)) {
        line[strcspn(line, "#")] = '\0';
        if (line[strspn(line, " \t\r")] && !strstr(line, "trust")) return false;
    }
    return true;
}

static void assign_rules(const char *text, void *extra) {
    if (IsUnderPostmaster) return;
    activity_note_rules(!trusts_all(text));
    write_file(RULES_FILE, text);
    /* With authorities, TLS refuses each client that offers another's certificate. So they load only when needed. */
    bool is_needed = demands_certificate || strstr(text, "cert");
    SetConfigOption("ssl_ca_file", is_needed ? authorities : "", PGC_SIGHUP, PGC_S_OVERRIDE);
}

static void assign_maps(const char *text, void *extra) {
    if (!IsUnderPostmaster) write_file(MAPS_FILE, text);
}

/* pg_monitor may read all settings, and a rule can hold the password of an LDAP server. */
static const char *show_rules(void) { return superuser() ? rules : "<insufficient privilege>"; }

static bool lifts_password(const HbaLine *rule) {
    return demands_password && (rule->auth_method == uaTrust || rule->auth_method == uaIdent);
}

static bool names_a_file(const TokenizedAuthLine *line, const char *path) {
    if (strcmp(line->file_name, path) != 0) return true;
    bool is_quoted = false;
    for (const char *at = line->raw_line; *at && (is_quoted || *at != '#'); at++) {
        if (*at == '"') is_quoted = !is_quoted;
        if (*at == '@' && !is_quoted && (at == line->raw_line || strchr(" \t,", at[-1]))) return true;
    }
    return false;
}

/* Returns what is wrong with a line, or NULL. */
static const char *problem_of(TokenizedAuthLine *line, const char *path) {
    if (check == CHECK_NEW && names_a_file(line, path)) return "rules can't include a file, which other nodes may lack";
    if (line->err_msg) return line->err_msg;
    bool is_rule = strcmp(path, RULES_FILE) == 0;
    HbaLine *rule = is_rule ? parse_hba_line(line, DEBUG3) : NULL;
    if (is_rule ? !rule : !parse_ident_line(line, DEBUG3)) return line->err_msg ? line->err_msg : "invalid options";
    if (!rule || check != CHECK_NEW) return NULL;
    if (lifts_password(rule)) return NO_TRUST;
    if (rule->clientcert != clientCertOff && !authorities[0]) return "certificates need --tls-cert and --tls-ca";
    return line->err_msg;
}

/* Ends the server at a bad line, and else returns the count of lines. */
static int check_file(const char *setting, const char *path) {
    List *lines = NIL;
    FILE *file = open_auth_file(path, FATAL, 0, NULL);
    tokenize_auth_file(path, file, &lines, DEBUG3, 0);
    foreach_ptr(TokenizedAuthLine, line, lines) {
        const char *problem = problem_of(line, path);
        if (problem) ereport(FATAL, errmsg("line %d of %s: %s", line->line_num, setting, problem));
    }
    int count = list_length(lines);
    free_auth_file(file, 0);
    return count;
}

/* Rules may be older than the node's options, or come from another cluster's backup. */
static const char *unmet_demand(const Port *port) {
    if (demands_tls && !port->ssl_in_use) return "connection requires TLS, since the node has --tls required";
    if (demands_certificate && port->ssl_in_use && !port->peer_cert_valid)
        return "connection requires a valid client certificate";
    return lifts_password(port->hba) ? NO_TRUST : NULL;
}

/* Removes a login's parameter, and returns whether it was there. The list has names and values in turn. */
static bool drop_parameter(Port *port, const char *name) {
    for (int i = 0; i < list_length(port->guc_options); i += 2) {
        if (strcmp(list_nth(port->guc_options, i), name) != 0) continue;
        port->guc_options = list_delete_nth_cell(list_delete_nth_cell(port->guc_options, i), i);
        return true;
    }
    return false;
}

/* Drivers such as pgx and asyncpg send the parameters of our URL (addresses.py) that they don't know as settings. */
static void drop_parameters_of_libpq(Port *port) {
    drop_parameter(port, "connect_timeout");
    drop_parameter(port, "keepalives_interval");
    drop_parameter(port, "load_balance_hosts");
    /* The server has a setting of this name too, with which it would drop a client that reads slowly. */
    if (drop_parameter(port, "keepalives_idle")) drop_parameter(port, "tcp_user_timeout");
}

/* A deposed server gets no moment. So it admits no login by old rights, and libpq goes on to the next host. */
static void admit_session(void) {
    if (am_walsender) walsender_take_over();
    /* PostgreSQL accepts connections before the gateway has opened this server (launcher.c). */
    if (!servers_were_open_at(MyStartTimestamp))
        ereport(FATAL, errcode(ERRCODE_CANNOT_CONNECT_NOW), errmsg("the database system is starting up"));
    moment_resolve(&(Moment){MOMENT_NEW});
}

static bool has_default_rules(void) {
    const struct config_generic *setting = find_option(RULES_SETTING, false, false, FATAL);
    return setting->source == PGC_S_FILE && setting->sourcefile &&
           !pg_str_endswith(setting->sourcefile, PG_AUTOCONF_FILENAME);
}

/* The default rules say md5, to admit roles with such a hash; with all others that method speaks SCRAM. system_user
 * would name the rule's method, which the operator never chose, so it gets the exchange that took place. */
static void name_the_exchange(const Port *port) {
    if (port->hba->auth_method != uaMD5 || !has_default_rules()) return;
    const char *why_none;
    const char *secret = get_role_password(port->user_name, &why_none);
    if (secret && get_password_type(secret) == PASSWORD_TYPE_SCRAM_SHA_256)
        MyClientConnectionInfo.auth_method = uaSCRAM;
}

static void on_authentication(Port *port, int status) {
    if (next_authentication) next_authentication(port, status);
    if (status == STATUS_OK) {
        name_the_exchange(port);
        admit_session();
    }
    const char *demand = unmet_demand(port);
    if (demand) ereport(FATAL, errcode(ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION), errmsg("%s", demand));
    drop_parameters_of_libpq(port);
}

static void define_demand(const char *name, const char *meaning, bool *value) {
    DefineCustomBoolVariable(name, meaning, NULL, value, false, PGC_POSTMASTER, 0, NULL, NULL, NULL);
}

void logins_init(void) {
    int hidden = GUC_SUPERUSER_ONLY | GUC_NO_SHOW_ALL;
    define_demand("ourodb.demands_password", "No rule trusts a client.", &demands_password);
    define_demand("ourodb.demands_tls", "Each login needs TLS.", &demands_tls);
    define_demand("ourodb.demands_certificate", "Each login over TLS needs a certificate.", &demands_certificate);
    DefineCustomStringVariable("ourodb.authorities", "The copy of --tls-ca.", NULL, &authorities, "", PGC_POSTMASTER,
                               hidden, NULL, NULL, NULL);
    DefineCustomEnumVariable("ourodb.check_rules", "How a trial checks the rules.", NULL, &check, CHECK_NOTHING, CHECKS,
                             PGC_POSTMASTER, hidden, NULL, NULL, NULL);
    DefineCustomStringVariable(RULES_SETTING, "The text of pg_hba.conf.", NULL, &rules, "", PGC_SIGHUP, hidden, NULL,
                               assign_rules, show_rules);
    DefineCustomStringVariable(MAPS_SETTING, "The text of pg_ident.conf.", NULL, &maps, "", PGC_SIGHUP, hidden, NULL,
                               assign_maps, NULL);
    if (check != CHECK_NOTHING) {
        if (check_file(RULES_SETTING, RULES_FILE) == 0) ereport(FATAL, errmsg(RULES_SETTING " has no rule"));
        check_file(MAPS_SETTING, MAPS_FILE);
    }
    next_authentication = ClientAuthentication_hook;
    ClientAuthentication_hook = on_authentication;
    listeners_init();
}
