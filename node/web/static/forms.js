// Sends forms, and keeps what the user has entered in them. No template needs to do anything for that.
//
// - A form is identified by its page, its action and its hidden fields, which name its object. So one object's entries
//   never fill another's form, wherever a live update moves them.
// - Entries are kept in the tab's session storage, until the daemon says that it has received them, or the user signs
//   out. A file is kept only as the token of its upload, and a secret only while its page is open.
// - An entry is restored only if the page still has the default that it replaced. Otherwise the page is newer.
// - What the user has accepted about one file is unticked when they choose another.
// - A list whose chosen option is gone selects nothing.
"use strict";

(() => {
  const ROOT = new URL("..", document.currentScript.src);
  const STORE = `lepton-entries ${ROOT.pathname}`;
  const FORMS_MAX = 50;
  const FIELDS = "input[name]:not([type=hidden], [data-upload]), select[name], textarea[name]";
  const SECRETS = "[type=password], [name=salt], [data-secret]";
  const ACCEPTANCES = "input[type=checkbox]:is([name=accept_header], [name='accept[]'])";
  const main = document.getElementById("main");
  const texts = document.getElementById("texts").dataset;
  const { place, user } = document.body.dataset;
  const isResult = location.pathname.startsWith(`${ROOT.pathname}do/`);
  const signOuts = new BroadcastChannel(STORE);

  const randomId = () => crypto.getRandomValues(new Uint32Array(4)).join("-");
  const create = (tag, properties) => Object.assign(document.createElement(tag), properties);
  const isBox = (field) => field.type === "checkbox" || field.type === "radio";

  // Each element by a key. Elements with the same description are numbered.
  function keyed(elements, describe) {
    const counts = new Map();
    return new Map([...elements].map((element) => {
      const description = JSON.stringify(describe(element));
      counts.set(description, (counts.get(description) ?? 0) + 1);
      return [`${description} ${counts.get(description)}`, element];
    }));
  }

  function describeForm(form) {
    // Reserved fields, lists and uploads don't name the object.
    const names = [...form.querySelectorAll("input[type=hidden]")].filter(({ name }) => !/^_|[\]@]$|^salt$/.test(name));
    const object = names.map(({ name, value }) => [name, value]);
    // A page can have several forms for one action, such as one for stored data and one for an upload.
    return [place, form.getAttribute("action"), object, form.querySelector(FIELDS)?.name];
  }

  const forms = () => keyed(main.querySelectorAll("form"), describeForm);
  const keyOf = (form) => [...forms()].find(([, each]) => each === form)?.[0];
  const fieldsOf = (form) => keyed(form.querySelectorAll(FIELDS), (field) => [field.name, isBox(field) && field.value]);

  // The <details> around a form, and those in it.
  function disclosuresOf(form) {
    return [...main.querySelectorAll("details")].filter((details) => details.contains(form) || form.contains(details));
  }

  function valueOf(field) {
    if (isBox(field)) return field.checked;
    if (field.type === "file") return field.files[0] ?? null;
    if (field.options) return [...field.selectedOptions].map(({ value }) => value);
    return field.value;
  }

  function defaultOf(field) {
    if (isBox(field)) return field.defaultChecked;
    if (field.type === "file") return null;
    if (field.options) return [...field.options].filter((option) => option.defaultSelected).map(({ value }) => value);
    return field.defaultValue;
  }

  function setValue(field, value) {
    if (isBox(field)) {
      field.checked = value;
    } else if (field.type === "file") {
      if (valueOf(field) === value) return;
      const transfer = new DataTransfer();
      if (value) transfer.items.add(value);
      field.files = transfer.files;
    } else if (field.options && field.multiple) {
      for (const option of field.options) option.selected = value.includes(option.value);
    } else if (field.options) {
      const index = [...field.options].findIndex((option) => option.value === value[0]);
      if (field.selectedIndex !== index) field.selectedIndex = index;
    } else if (field.value !== value) {
      field.value = value;
    }
  }

  // What a form shows. A list's choice counts even if it was preset, because the user has seen it.
  function snapshot(form, { withPrivate }) {
    const values = {};
    for (const [key, field] of fieldsOf(form)) {
      const isPrivate = field.type === "file" || field.matches(SECRETS);
      const isEntered = field.options?.length > 0 || (!field.options && valueOf(field) !== defaultOf(field));
      if (isEntered && (withPrivate || !isPrivate)) values[key] = { value: valueOf(field), replaced: defaultOf(field) };
    }
    return { values, open: disclosuresOf(form).map((details) => details.open) };
  }

  function fill(form, { values }, { isLive }) {
    for (const [key, field] of fieldsOf(form)) {
      const entry = values[key];
      if (entry && (isLive || JSON.stringify(entry.replaced) === JSON.stringify(defaultOf(field)))) {
        setValue(field, entry.value);
      } else if (!field.options) {
        setValue(field, defaultOf(field));
      } else if (!field.multiple) {
        field.selectedIndex = Math.max(0, [...field.options].findIndex((option) => option.defaultSelected));
      }
    }
  }

  function load() {
    try {
      const stored = JSON.parse(sessionStorage.getItem(STORE));
      return stored?.user === user ? stored.records : {};
    } catch {
      return {}; // The browser's settings forbid storage.
    }
  }

  function store(records) {
    const newest = Object.fromEntries(Object.entries(records).slice(-FORMS_MAX));
    try {
      sessionStorage.setItem(STORE, JSON.stringify({ user, records: newest }));
    } catch {
      // The storage is full or forbidden. The form itself still works.
    }
  }

  // Store a form's entries, and return its record. `uploads` has the tokens of its files, by the key of their field.
  function keep(form, { uploads, hasOwnPage = false } = {}) {
    const key = keyOf(form);
    const { [key]: before, ...others } = load();
    const record = {
      ...snapshot(form, { withPrivate: false }),
      // A question or a remedy is forgotten together with the form that led to it.
      id: form.elements._entries?.value ?? before?.id ?? randomId(),
      uploads: { ...before?.uploads, ...uploads },
      hasOwnPage,
    };
    store({ ...others, [key]: record });
    return record;
  }

  function forgetFinished() {
    const received = document.cookie.match(/(?:^|; )lepton-received=([\d-]+)/)?.[1];
    // A search or a check leads to its own page. Except after Back, its entries would seem to describe this one.
    const isBack = performance.getEntriesByType("navigation")[0]?.type === "back_forward";
    const shown = forms();
    const isFinished = ([key, record]) => record.id === received || (record.hasOwnPage && shown.has(key) && !isBack);
    store(Object.fromEntries(Object.entries(load()).filter((entry) => !isFinished(entry))));
  }

  // The names of the uploads that the daemon still has, by token.
  const uploadNames = new Map();

  async function findUploads() {
    const records = load();
    const tokens = [...forms().keys()].flatMap((key) => Object.values(records[key]?.uploads ?? {}));
    for (const token of tokens.filter(Boolean)) {
      const answer = await fetch(new URL(`uploaded/${token}`, ROOT)).catch(() => null);
      uploadNames.set(token, answer?.ok ? await answer.text() : "");
    }
    for (const [key, form] of forms()) offerUploads(form, load()[key]);
  }

  // A browser cannot put a file back into its field, so a checkbox stands for the upload.
  function offerUploads(form, record) {
    form.querySelectorAll(".uploaded").forEach((label) => label.remove());
    for (const [key, field] of fieldsOf(form)) {
      if (field.type !== "file") continue;
      const token = record?.uploads[key];
      const name = field.files.length ? "" : uploadNames.get(token);
      if (field.required) field.dataset.required = "";
      field.required = "required" in field.dataset && !name;
      if (!name) continue;
      const box = create("input", { type: "checkbox", name: field.name, value: token, checked: true });
      box.dataset.upload = key;
      const label = create("label", { className: "choice uploaded" });
      label.append(box, texts.uploaded.replace("{file}", () => name));
      (field.closest("label") ?? field).after(label);
    }
  }

  // After a live update, `shown` has the snapshots from before it, and `reused` the <details> of those forms.
  function restore(shown, reused = []) {
    const records = load();
    const opened = new Map();
    for (const [key, form] of forms()) {
      const record = shown?.get(key) ?? records[key];
      // The browser's own restoration goes by position, and so could fill another object's form.
      form.setAttribute("autocomplete", "off");
      fill(form, record ?? { values: {} }, { isLive: shown?.has(key) });
      offerUploads(form, records[key]);
      disclosuresOf(form).forEach((details, at) => {
        if (record || reused.includes(details)) opened.set(details, opened.get(details) || Boolean(record?.open[at]));
      });
    }
    for (const [details, open] of opened) {
      // A page that has just loaded may have opened one to show an error.
      if (open || shown) details.open = open;
    }
  }

  let beforeUpdate = null;

  function rememberShown() {
    const field = document.activeElement;
    const shown = new Map([...forms()].map(([key, form]) => [key, snapshot(form, { withPrivate: true })]));
    const focus = field?.form && main.contains(field) && {
      form: keyOf(field.form),
      field: [...fieldsOf(field.form)].find(([, each]) => each === field)?.[0],
      selection: [field.selectionStart, field.selectionEnd],
    };
    beforeUpdate = { shown, focus, reused: [...forms().values()].flatMap(disclosuresOf) };
  }

  function restoreShown() {
    if (!beforeUpdate) return;
    const { shown, focus, reused } = beforeUpdate;
    beforeUpdate = null;
    restore(shown, reused);
    if (!focus) return;
    // The update may have given the focused element to another object's form.
    const form = forms().get(focus.form);
    const field = form && fieldsOf(form).get(focus.field);
    if (field && field !== document.activeElement) {
      field.focus({ preventScroll: true });
      if (typeof focus.selection[0] === "number") field.setSelectionRange(...focus.selection);
    } else if (!field && document.activeElement?.form !== form) {
      document.activeElement.blur();
    }
  }

  function onInput({ target }) {
    if (!target.form) return;
    const key = target.dataset.upload ?? [...fieldsOf(target.form)].find(([, field]) => field === target)?.[0];
    const dropsUpload = target.type === "file" || "upload" in target.dataset;
    if (target.type === "file") target.form.querySelectorAll(ACCEPTANCES).forEach((box) => { box.checked = false; });
    const record = keep(target.form, dropsUpload ? { uploads: { [key]: "" } } : {});
    if (dropsUpload) offerUploads(target.form, record);
  }

  function onToggle({ target }) {
    const records = load();
    for (const [key, form] of forms()) {
      if (key in records && disclosuresOf(form).includes(target)) keep(form);
    }
  }

  async function upload(file) {
    let answer;
    let text;
    try {
      answer = await fetch(new URL(`uploads/${encodeURIComponent(file.name)}`, ROOT), { method: "POST", body: file });
      text = await answer.text();
    } catch {
      throw new Error(texts.interrupted);
    }
    if (answer.ok) return text;
    if (answer.status === 401) throw new Error(texts.signedOut);
    const isOurs = text && answer.headers.get("Content-Type")?.startsWith("text/plain");
    throw new Error(isOurs ? text : texts.refused.replace("{status}", answer.status));
  }

  // The tokens of the files that have just been uploaded for the submission in progress.
  let sending = null;
  let isUploading = false;

  // Files are uploaded separately first, because a form that needs confirmation is submitted twice.
  async function uploadAndSend(key, files, submitter) {
    const status = create("p", { className: "upload-status quiet", role: "status", textContent: texts.uploading });
    const formaction = submitter?.getAttribute("formaction");
    forms().get(key).append(status);
    isUploading = true;
    const tokens = {};
    try {
      for (const [fieldKey, field] of files) tokens[fieldKey] = await upload(field.files[0]);
    } catch (error) {
      const alert = create("p", { className: "upload-status alert bad", role: "alert", textContent: error.message });
      forms().get(key)?.append(alert);
      enableButtons();
      return;
    } finally {
      isUploading = false;
      status.remove();
    }
    const form = forms().get(key);
    enableButtons();
    sending = tokens;
    form?.requestSubmit([...form.querySelectorAll("button")].find((one) => one.getAttribute("formaction") === formaction));
    sending = null;
  }

  function onSubmit(event) {
    const form = event.target;
    if (!main.contains(form)) {
      // The only other form signs out.
      signOuts.postMessage("");
      store({});
      return;
    }
    const action = new URL(event.submitter?.getAttribute("formaction") ?? form.getAttribute("action") ?? "", location);
    keep(form, { uploads: sending, hasOwnPage: !action.pathname.startsWith(`${ROOT.pathname}do/`) });
    if (form.getAttribute("method") !== "post") return;
    form.querySelectorAll(".upload-status").forEach((status) => status.remove());
    const files = [...fieldsOf(form)].filter(([, field]) => field.files?.length);
    if (isUploading || (files.length && !sending)) {
      event.preventDefault();
      if (!isUploading) uploadAndSend(keyOf(form), files, event.submitter);
    }
    const button = event.submitter ?? form.querySelector("button");
    setTimeout(() => { button.disabled = isUploading || !event.defaultPrevented; });
  }

  function onFormData({ target: form, formData }) {
    if (form.getAttribute("method") !== "post" || !main.contains(form)) return;
    for (const [key, field] of fieldsOf(form)) {
      if (field.type !== "file") continue;
      // The browser would send the file's name as if it were a token.
      const kept = formData.getAll(field.name).filter((value) => typeof value === "string");
      const token = sending?.[key] ?? kept.at(-1);
      formData.delete(field.name);
      if (token) formData.set(field.name, token);
    }
    // The daemon performs an action once for each key. A question has its own, so Back cannot confirm it twice.
    formData.set("_key", form.dataset.key ?? randomId());
    // A question or a remedy sends these two for the form with which the action began.
    if (!formData.has("_entries")) formData.set("_entries", load()[keyOf(form)]?.id ?? randomId());
    if (!formData.has("_origin") && !isResult) formData.set("_origin", place + location.hash);
  }

  function enableButtons() {
    document.querySelectorAll("button").forEach((button) => { button.disabled = false; });
  }

  function open() {
    // Without a session, such as after a restart, the entries wait for their user.
    if (!user) return;
    forgetFinished();
    restore();
    findUploads();
  }

  main.addEventListener("input", onInput);
  main.addEventListener("toggle", onToggle, { capture: true });
  document.addEventListener("submit", onSubmit);
  document.addEventListener("formdata", onFormData);
  document.addEventListener("htmx:before:swap", rememberShown);
  document.addEventListener("htmx:after:swap", restoreShown);
  signOuts.addEventListener("message", () => store({}));
  addEventListener("pageshow", ({ persisted }) => {
    enableButtons();
    if (persisted) open();
  });
  open();
})();
