/* Replaces functions that the server's program imports from the C library, or an extension from the server.
 *
 * The program calls such a function through a slot that the dynamic linker has filled. The postmaster overwrites the
 * slot, and the backends inherit it.
 *
 * Source: the Linux manual's elf(5) and dl_iterate_phdr(3).
 */

#include "imports.h"

#include <link.h>
#include <sys/mman.h>
#include <unistd.h>

#include "errors.h"

typedef struct dl_phdr_info Program;

#if SIZEOF_VOID_P == 8
#define SYMBOL_NUMBER ELF64_R_SYM
#else
#define SYMBOL_NUMBER ELF32_R_SYM
#endif

static bool contains(const Program *object, const void *code) {
    for (int i = 0; i < object->dlpi_phnum; i++) {
        const ElfW(Phdr) *part = &object->dlpi_phdr[i];
        if (part->p_type == PT_LOAD && (uintptr_t)code - object->dlpi_addr - part->p_vaddr < part->p_memsz) return true;
    }
    return false;
}

typedef struct {
    const void *code;
    Program found;
} Search;

static int take_match(Program *object, size_t size, void *argument) {
    Search *search = argument;
    memcpy(&search->found, object, Min(size, sizeof *object));
    return !search->code || contains(object, search->code);
}

/* The loaded object that has this code; for NULL the server's program, which comes first. */
static Program program_with(const void *code) {
    Search search = {.code = code};
    dl_iterate_phdr(take_match, &search);
    return search.found;
}

static ElfW(Phdr) segment(const Program *program, ElfW(Word) type) {
    for (int i = 0; i < program->dlpi_phnum; i++) {
        if (program->dlpi_phdr[i].p_type == type) return program->dlpi_phdr[i];
    }
    return (ElfW(Phdr)){0};
}

static uintptr_t dynamic_value(const Program *program, int tag) {
    const ElfW(Dyn) *entry = (void *)(program->dlpi_addr + segment(program, PT_DYNAMIC).p_vaddr);
    while (entry->d_tag != DT_NULL && entry->d_tag != tag) entry++;
    return entry->d_tag == tag ? entry->d_un.d_val : 0;
}

/* Only some linkers add the program's base. */
static const void *dynamic_table(const Program *program, int tag) {
    uintptr_t address = dynamic_value(program, tag);
    return (void *)(address < program->dlpi_addr ? program->dlpi_addr + address : address);
}

static void overwrite(const Program *program, uintptr_t offset, pg_funcptr_t replacement) {
    size_t page_bytes = sysconf(_SC_PAGESIZE);
    ElfW(Phdr) sealed = segment(program, PT_GNU_RELRO);
    bool is_sealed = offset >= sealed.p_vaddr && offset < TYPEALIGN_DOWN(page_bytes, sealed.p_vaddr + sealed.p_memsz);
    void *page = (void *)TYPEALIGN_DOWN(page_bytes, program->dlpi_addr + offset);
    if (is_sealed && mprotect(page, page_bytes, PROT_READ | PROT_WRITE) != 0)
        refuse_server(psprintf("its table of imports can't be changed (%m)"));
    *(volatile pg_funcptr_t *)(program->dlpi_addr + offset) = replacement;
    if (is_sealed) mprotect(page, page_bytes, PROT_READ);
}

/* Returns whether the function has a slot. Without a replacement it only looks. */
static bool fill_slots(Program program, const char *name, pg_funcptr_t replacement) {
    const ElfW(Sym) *symbols = dynamic_table(&program, DT_SYMTAB);
    const char *names = dynamic_table(&program, DT_STRTAB);
    /* A relocation with an addend begins like one without. */
    size_t step = dynamic_value(&program, DT_RELA) ? sizeof(ElfW(Rela)) : sizeof(ElfW(Rel));
    const int tables[][2] = {{DT_JMPREL, DT_PLTRELSZ}, {DT_RELA, DT_RELASZ}, {DT_REL, DT_RELSZ}};
    bool is_found = false;
    for (size_t i = 0; i < lengthof(tables); i++) {
        const char *table = dynamic_table(&program, tables[i][0]);
        for (size_t at = 0, size = dynamic_value(&program, tables[i][1]); at < size; at += step) {
            const ElfW(Rel) *slot = (const void *)(table + at);
            if (strcmp(names + symbols[SYMBOL_NUMBER(slot->r_info)].st_name, name) != 0) continue;
            if (replacement) overwrite(&program, slot->r_offset, replacement);
            is_found = true;
        }
    }
    return is_found;
}

bool import_exists(const char *name) { return fill_slots(program_with(NULL), name, NULL); }

bool import_exists_in_library(const void *code, const char *name) { return fill_slots(program_with(code), name, NULL); }

void import_replace(const char *name, pg_funcptr_t replacement) {
    Assert(replacement && import_exists(name));
    fill_slots(program_with(NULL), name, replacement);
}

void import_replace_in_library(const void *code, const char *name, pg_funcptr_t replacement) {
    Program library = program_with(code);
    if (!contains(&library, (void *)replacement)) fill_slots(library, name, replacement);
}
