/* The mapped file may outgrow the page cache, and a page that was evicted costs a read. So a node is one page, and has
 * copies of its keys' first bytes: a search for a random key needs one leaf, and none of the keys that it passes.
 *
 * An inner node has the first key of each child. That of the leftmost child may be outdated, and no search reads it.
 */

#include "key_tree.h"

#include "bounds.h"
#include "spill.h"

typedef struct {
    void *target; /* A child, or in a leaf the whole key. */
    uint16 length;
    char start[FLEXIBLE_ARRAY_MEMBER];
} Slot;

/* A node of the tree, which its slots fill from the end. */
typedef struct TreeNode {
    struct TreeNode *previous, *next;
    bool is_leaf;
    uint16 count;
    uint16 lowest_offset;
    uint16 offsets[FLEXIBLE_ARRAY_MEMBER]; /* In the order of the keys. */
} TreeNode;

#define SLOT_BYTES(length) MAXALIGN(offsetof(Slot, start) + (length))

enum { ROOM_BYTES_MIN = SLOT_BYTES(TREE_KEY_BYTES_MAX) + sizeof(uint16) };

_Static_assert(TREE_NODE_BYTES >= sizeof(TreeNode) + 5 * ROOM_BYTES_MIN, "both halves of a node have room");

static Slot *slot_at(const TreeNode *node, int position) {
    Assert(0 <= position && position < node->count);
    return (Slot *)((char *)node + node->offsets[position]);
}

static Bytes start_in(const Slot *slot) { return (Bytes){slot->start, slot->length}; }

static Bytes start_of(Bytes key) { return (Bytes){key.data, Min(key.length, TREE_KEY_BYTES_MAX)}; }

static Bytes *key_at(const TreeNode *node, int position) {
    for (; !node->is_leaf; position = 0) node = slot_at(node, position)->target;
    return slot_at(node, position)->target;
}

static inline int compare_at(const TreeNode *node, int position, Bytes key) {
    int order = bytes_compare(start_in(slot_at(node, position)), start_of(key));
    return order != 0 || key.length < TREE_KEY_BYTES_MAX ? order : bytes_compare(*key_at(node, position), key);
}

/* The last position up to a key. In the first leaf it may be -1. */
static int search(TreeNode *node, Bytes key) {
    /* A large tree's leaves lie outside the processor's caches, and each step of the search would wait for memory. */
    for (int offset = 0; is_spilling && node->is_leaf && offset < TREE_NODE_BYTES; offset += 64)
        __builtin_prefetch((char *)node + offset);
    int low = node->is_leaf ? 0 : 1;
    for (int high = node->count; low < high;) {
        int middle = (low + high) / 2;
        if (compare_at(node, middle, key) <= 0) low = middle + 1;
        else high = middle;
    }
    return low - 1;
}

/* Moves the finger to a key. Returns whether the tree has the key. */
static bool seek(KeyTree *tree, Bytes key) {
    TreeNode *node = tree->finger.leaf;
    int position = tree->finger.position;
    int order = position < 0 ? -1 : compare_at(node, position, key);
    if (order == 0) return true;
    if (order < 0 && position + 1 < node->count) {
        order = compare_at(node, position + 1, key);
        tree->finger.position += order == 0;
        if (order >= 0) return order == 0;
    } else if (order < 0 && !node->next) {
        return false;
    }
    for (node = tree->root; position = search(node, key), !node->is_leaf;) node = slot_at(node, position)->target;
    tree->finger = (TreePlace){node, position};
    return position >= 0 && compare_at(node, position, key) == 0;
}

Bytes *tree_find(KeyTree *tree, Bytes key) {
    return tree->root && seek(tree, key) ? key_at(tree->finger.leaf, tree->finger.position) : NULL;
}

static TreeNode *new_node(MemoryContext memory, bool is_leaf) {
    TreeNode *node = memory ? MemoryContextAlloc(memory, TREE_NODE_BYTES) : spill_allocate_page(TREE_NODE_BYTES);
    *node = (TreeNode){.is_leaf = is_leaf, .lowest_offset = TREE_NODE_BYTES};
    return node;
}

static bool is_full(const TreeNode *node) {
    return node->lowest_offset < offsetof(TreeNode, offsets) + node->count * sizeof(uint16) + ROOM_BYTES_MIN;
}

static void put(TreeNode *node, int position, Bytes start, void *target) {
    uint16 *offset = &node->offsets[position];
    if (position < node->count) memmove(offset + 1, offset, (node->count - position) * sizeof *offset);
    *offset = node->lowest_offset -= SLOT_BYTES(start.length);
    node->count++;
    Slot *slot = slot_at(node, position);
    Assert((char *)&node->offsets[node->count] <= (char *)slot);
    slot->target = target;
    slot->length = start.length;
    memcpy(slot->start, start.data, start.length);
}

/* Splits a node. A key beyond all others takes only one along, so ascending keys fill their nodes. */
static void split_child(TreeNode *parent, int position, Bytes key, MemoryContext memory) {
    TreeNode *left = slot_at(parent, position)->target;
    TreeNode *right = new_node(memory, left->is_leaf);
    if (!left->next && compare_at(left, left->count - 1, key) < 0) {
        Slot *last = slot_at(left, left->count - 1);
        put(right, 0, start_in(last), last->target);
        left->count--;
    } else {
        _Alignas(TreeNode) char copy[TREE_NODE_BYTES];
        const TreeNode *whole = memcpy(copy, left, sizeof copy);
        left->count = 0;
        left->lowest_offset = TREE_NODE_BYTES;
        for (int i = 0; i < whole->count; i++) {
            TreeNode *half = left->lowest_offset > (TREE_NODE_BYTES + whole->lowest_offset) / 2 ? left : right;
            put(half, half->count, start_in(slot_at(whole, i)), slot_at(whole, i)->target);
        }
    }
    right->previous = left;
    right->next = left->next;
    if (left->next) left->next->previous = right;
    left->next = right;
    put(parent, position + 1, start_in(slot_at(right, 0)), right);
}

/* Splits the full nodes on a key's path from the top, so that each allocation finds the tree valid. */
static void make_room(KeyTree *tree, Bytes key, MemoryContext memory) {
    if (is_full(tree->root)) {
        TreeNode *root = new_node(memory, false);
        put(root, 0, (Bytes){"", 0}, tree->root);
        tree->root = root;
    }
    TreeNode *node = tree->root;
    while (!node->is_leaf) {
        int position = search(node, key);
        if (is_full(slot_at(node, position)->target)) {
            split_child(node, position, key, memory);
            position += compare_at(node, position + 1, key) < 0;
        }
        node = slot_at(node, position)->target;
        Assert(!is_full(node));
    }
    tree->finger = (TreePlace){node, search(node, key)};
}

void tree_add(KeyTree *tree, Bytes *key, MemoryContext memory) {
    if (!tree->root) tree->finger = (TreePlace){tree->root = new_node(memory, true), -1};
    if (seek(tree, *key)) elog(ERROR, "the tree has the key already");
    if (is_full(tree->finger.leaf)) make_room(tree, *key, memory);
    put(tree->finger.leaf, ++tree->finger.position, start_of(*key), key);
}

TreePlace tree_before(KeyTree *tree, Bytes key) {
    if (!tree->root) return (TreePlace){0};
    bool has_key = seek(tree, key);
    return (TreePlace){tree->finger.leaf, tree->finger.position + !has_key};
}

Bytes *tree_step(TreePlace *gap, bool is_backward) {
    if (!gap->leaf) return NULL;
    if (gap->position == (is_backward ? 0 : gap->leaf->count)) {
        TreeNode *leaf = is_backward ? gap->leaf->previous : gap->leaf->next;
        if (!leaf) return NULL;
        *gap = (TreePlace){leaf, is_backward ? leaf->count : 0};
    }
    return key_at(gap->leaf, is_backward ? --gap->position : gap->position++);
}
