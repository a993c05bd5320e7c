/* A module with a type of its own: `COUNTER.ADD key n` adds to a number and returns it.
 * It asks the server for each function by name, so it needs no header. */
#include <stddef.h>
#include <stdint.h>

enum { OK, FAILED, READ = 1, WRITE = 2 };

static void *(*allocate)(size_t, size_t), (*release)(void *), *(*open_key)(void *, void *, int);
static void (*close_key)(void *), *(*value_of)(void *), (*save_number)(void *, int64_t);
static int (*set_value)(void *, void *, void *), (*to_number)(void *, long long *);
static int (*reply)(void *, long long), (*replicate)(void *), (*wrong_arity)(void *);
static int64_t (*load_number)(void *);
static void *counter_type;

static void *load(void *io, int version) {
    (void)version;
    int64_t *value = allocate(1, sizeof *value);
    *value = load_number(io);
    return value;
}

static void save(void *io, void *value) { save_number(io, *(int64_t *)value); }

static int add(void *context, void **arguments, int count) {
    long long amount;
    if (count != 3 || to_number(arguments[2], &amount) != OK) return wrong_arity(context);
    void *key = open_key(context, arguments[1], READ | WRITE);
    int64_t *value = value_of(key);
    if (!value) set_value(key, counter_type, value = allocate(1, sizeof *value));
    *value += amount;
    close_key(key);
    replicate(context);
    return reply(context, *value);
}

int RedisModule_OnLoad(void *context, void **arguments, int count) {
    (void)arguments, (void)count;
    int (*find)(const char *, void *) = *(void **)context;
    void (*name)(void *, const char *, int, int), *(*create_type)(void *, const char *, int, void *);
    int (*create_command)(void *, const char *, void *, const char *, int, int, int);
int (*categorize)(void *, const char *);
    void *(*command)(void *, const char *);
#define FIND(function, variable) if (find("RedisModule_" function, &variable) != OK) return FAILED
    FIND("Calloc", allocate); FIND("Free", release); FIND("OpenKey", open_key); FIND("CloseKey", close_key);
    FIND("ModuleTypeGetValue", value_of); FIND("ModuleTypeSetValue", set_value); FIND("SaveSigned", save_number);
    FIND("LoadSigned", load_number); FIND("StringToLongLong", to_number); FIND("ReplyWithLongLong", reply);
    FIND("ReplicateVerbatim", replicate); FIND("WrongArity", wrong_arity); FIND("SetModuleAttribs", name);
    FIND("CreateDataType", create_type); FIND("CreateCommand", create_command); FIND("GetCommand", command);
    FIND("SetCommandACLCategories", categorize);
    name(context, "counter", 1, 1);
    /* Version 1 of a type's methods: load, save, rewrite, memory, digest, free. */
    struct { uint64_t version; void *methods[6]; } type = {1, {load, save, NULL, NULL, NULL, release}};
    counter_type = create_type(context, "counter-1", 0, &type);
    if (!counter_type || create_command(context, "counter.add", add, "write", 1, 1, 1) != OK) return FAILED;
    return categorize(command(context, "counter.add"), "write");
}
